import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { SequenceAllocations } from '../../../src/catalog/sequence-message.ts';
import type { Context } from '../../../src/session/context.ts';
import { renewBlocks } from '../../../src/session/features/sequences/sequences.ts';
import { Activity } from '../../../src/session/activity.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

it.each([
  { renewal: 300, wait: 300, warnings: 0 },
  { renewal: 60_000, wait: 2000, warnings: 1 },
])('a commit waits $wait ms for a renewal of $renewal ms', async ({ renewal, wait, warnings }) => {
  const warn = vi.fn();
  const extend = () => new Promise((resolve) => setTimeout(resolve, renewal));
  const [activity, ddl] = [new Activity(), { sequences: { extend } }];
  const context = { activity, ddl, hooks: { log: { warn } }, wake: vi.fn() } as unknown as Context;
  const commit = renewBlocks(context, { due: [1], apart: [] } as unknown as SequenceAllocations);
  commit.next();
  await vi.advanceTimersByTimeAsync(wait - 1);
  expect(commit.next().done).toBe(false);
  await vi.advanceTimersByTimeAsync(1);
  expect(commit.next().done).toBe(true);
  expect(warn).toHaveBeenCalledTimes(warnings);
});
