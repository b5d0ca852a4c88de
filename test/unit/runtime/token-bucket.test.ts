import { expect, it } from 'vitest';
import { TokenBucket } from '../../../src/runtime/token-bucket.ts';

it('allows a burst, refuses all of a high rate, and allows a low rate again', () => {
  const bucket = new TokenBucket(3, 5);
  const taken = (...times: number[]) => times.map((now) => bucket.take(now));
  expect(taken(0, 0, 0, 0)).toEqual([true, true, true, false]);
  expect(taken(100, 200, 300, 400)).toEqual([false, false, false, false]);
  expect(taken(600, 800, 60_000, 60_000, 60_000, 60_000)).toEqual([true, true, true, true, true, false]);
});
