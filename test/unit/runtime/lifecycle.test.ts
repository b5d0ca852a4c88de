import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Lifecycle } from '../../../src/runtime/lifecycle.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

it('keeps the time of a pending timer, and starts it again after it has fired or was cancelled', () => {
  const callback = vi.fn();
  const timer = new Lifecycle().timer(callback);
  timer.start(10);
  timer.start(1);
  vi.advanceTimersByTime(9);
  expect(callback).toHaveBeenCalledTimes(0);
  vi.advanceTimersByTime(1);
  timer.start(1);
  timer.cancel();
  timer.start(5);
  vi.advanceTimersByTime(4);
  expect(callback).toHaveBeenCalledTimes(1);
  vi.runAllTimers();
  expect(callback).toHaveBeenCalledTimes(2);
});

it('leaves no timer after stop, and starts none', async () => {
  const lifecycle = new Lifecycle();
  const callback = vi.fn();
  const startAll = () => {
    lifecycle.after(10, callback);
    lifecycle.every(4, callback);
    return lifecycle.sleep(10);
  };
  const sleep = startAll();
  vi.advanceTimersByTime(9);
  expect(callback).toHaveBeenCalledTimes(2);
  lifecycle.stop();
  await Promise.all([sleep, startAll()]);
  expect([lifecycle.isStopped(), vi.getTimerCount()]).toEqual([true, 0]);
});

it('wakes only the sleeps that are in progress', async () => {
  const lifecycle = new Lifecycle();
  const ended: string[] = [];
  void lifecycle.sleep(10).then(() => ended.push('earlier'));
  lifecycle.wake();
  void lifecycle.sleep(10).then(() => ended.push('later'));
  await vi.advanceTimersByTimeAsync(9);
  expect(ended).toEqual(['earlier']);
  await vi.advanceTimersByTimeAsync(1);
  expect(ended).toEqual(['earlier', 'later']);
});
