import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { SuspensionWatch } from '../../../src/runtime/suspension.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

it('reports once that the wall clock has advanced without the monotonic clock', () => {
  const resumed = vi.fn();
  const watch = new SuspensionWatch(resumed);
  vi.setSystemTime(Date.now() + 3000);
  watch.check();
  watch.check();
  expect(resumed).toHaveBeenCalledOnce();
});

it('ignores a stall of the process, a slow correction of the wall clock, and a step back', () => {
  const resumed = vi.fn();
  const watch = new SuspensionWatch(resumed);
  vi.advanceTimersByTime(60_000);
  for (const step of [...Array<number>(100).fill(1), -3000]) {
    vi.setSystemTime(Date.now() + step);
    watch.check();
  }
  expect(resumed).not.toHaveBeenCalled();
});
