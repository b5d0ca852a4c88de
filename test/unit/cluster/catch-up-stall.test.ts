import { expect, test } from 'vitest';
import { StallTimer } from '../../../src/cluster/catch-up/catch-up-stall.ts';

test('a stall counts from the last commit, the last progress, or the time when the node fell behind', () => {
  const timer = new StallTimer();
  expect(timer.sample(0, 5, false)).toBeUndefined();
  expect(timer.sample(60_000, 5, false)).toBeUndefined();
  expect(timer.sample(70_000, 5, true)).toBeUndefined();
  expect(timer.sample(85_000, 5, true)).toBe(25_000);
  timer.progressed();
  expect(timer.sample(90_000, 5, true)).toBeUndefined();
  expect(timer.sample(120_000, 5, true)).toBe(30_000);
  expect(timer.sample(121_000, 6, true)).toBeUndefined();
});
