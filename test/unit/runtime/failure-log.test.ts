import { expect, it, vi } from 'vitest';
import { FailureLog } from '../../../src/runtime/failure-log.ts';

it('logs the first failure at once, and counts the others of the next ten minutes', () => {
  const warn = vi.fn();
  const failures = new FailureLog({ warn }, 'could not ask');
  for (const now of [0, 500, 599_999, 600_000, 600_001]) failures.add('refused', { now }, now);
  expect(warn.mock.calls).toEqual([
    [{ err: 'refused', now: 0 }, 'could not ask'],
    [{ err: 'refused', now: 600_000, omitted: 2 }, 'could not ask'],
  ]);
});
