import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { periodically } from '../../../src/runtime/periodic.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

it('calls of one interval share a timer, which ends with the last of them', () => {
  const called: string[] = [];
  const stopFirst = periodically(1000, () => called.push('first'));
  vi.advanceTimersByTime(400);
  const stopSecond = periodically(1000, () => called.push('second'));
  expect(vi.getTimerCount()).toBe(1);
  vi.advanceTimersByTime(600);
  stopFirst();
  stopFirst();
  vi.advanceTimersByTime(1000);
  expect(called).toEqual(['first', 'second', 'second']);
  stopSecond();
  expect(vi.getTimerCount()).toBe(0);
});
