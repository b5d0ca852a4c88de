import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { waitForLockTransfer, pauseAfter } from '../../../../src/replication/row-locks/lock-transfer.ts';

describe('polling until PREPARE has transferred its locks', () => {
  beforeEach(() => void vi.useFakeTimers());
  afterEach(() => void vi.useRealTimers());

  /** A fake backend that is still preparing during the first `questions` polls. */
  function backend(questions: number): { asked: number; isPreparing: () => Promise<boolean> } {
    const state = {
      asked: 0,
      isPreparing: () => Promise.resolve(state.asked++ < questions),
    };
    return state;
  }

  it('starts without a pause, and then backs off up to a limit', () => {
    const pauses = Array.from({ length: 30 }, (_, i) => pauseAfter(i + 1));
    expect(pauses).toEqual([...pauses].sort((a, b) => a - b));
    expect(pauses.slice(0, 9)).toEqual(Array.from({ length: 9 }, () => 0));
    expect(pauses.slice(9, 17)).toEqual([1, 2, 4, 8, 16, 32, 64, 100]);
    expect(pauses.at(-1)).toBe(100);
  });

  it('needs no timer if the transfer takes microseconds', async () => {
    const quick = backend(5);
    await waitForLockTransfer(quick.isPreparing);
    expect(quick.asked).toBe(6);
    expect(vi.getTimerCount()).toBe(0);
  });

  it('polls ten times a second while PREPARE waits for a standby, for as long as that takes', async () => {
    const waiting = backend(1000);
    const done = vi.fn();
    const end = waitForLockTransfer(waiting.isPreparing).then(done);
    await vi.advanceTimersByTimeAsync(1000);
    const before = waiting.asked;
    await vi.advanceTimersByTimeAsync(10_000);
    expect(waiting.asked - before).toBe(100);
    expect(done).not.toHaveBeenCalled();
    await vi.advanceTimersByTimeAsync(90_000);
    await end;
  });
});
