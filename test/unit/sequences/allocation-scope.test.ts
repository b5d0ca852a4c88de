import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { Commits } from '../../../src/ports/commits.ts';
import type { Claims } from '../../../src/ports/lease.ts';
import { createLogger } from '../../../src/runtime/log.ts';
import { withAllocationScope } from '../../../src/features/sequences/blocks/allocation-scope.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

function start(allocate: () => Promise<string>) {
  const events: string[] = [];
  const open = vi.fn<Claims['open']>(() => ({ step: ({ type }) => events.push(type), end: () => events.push('end') }));
  const commits = { lease: { claims: { open } }, allocate: () => 'gid' } as unknown as Commits;
  const log = createLogger('info', 1, 'json', { write: () => events.push('log') });
  const result = withAllocationScope({ commits, log }, 'shop', () => {
    events.push('allocate');
    return allocate();
  });
  return { events, result, grant: () => open.mock.calls[0][1]({ type: 'granted', request: 1, isHeld: true }) };
}

it('allocates after the grant, and keeps the scope until a slow allocation has ended', async () => {
  const { events, result, grant } = start(() => new Promise((resolve) => setTimeout(resolve, 10_000, 'block')));
  await vi.advanceTimersByTimeAsync(1000);
  expect(events).toEqual(['ask']);
  grant();
  await vi.advanceTimersByTimeAsync(5000);
  expect(events).toEqual(['ask', 'allocate']);
  await vi.runAllTimersAsync();
  expect([await result, events.at(-1)]).toEqual(['block', 'end']);
});

it('releases the scope of an allocation that fails', async () => {
  const { events, result, grant } = start(() => Promise.reject(new Error('conflict')));
  grant();
  await expect(result).rejects.toThrow('conflict');
  expect(events).toEqual(['ask', 'allocate', 'end']);
});

it('logs that the scope was not granted, and allocates without it', async () => {
  const { events, result } = start(() => Promise.resolve('block'));
  await vi.runAllTimersAsync();
  expect(await result).toBe('block');
  expect(events).toEqual(['ask', 'log', 'allocate', 'end']);
});
