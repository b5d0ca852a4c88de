/**
 * A share of the simulator's runs. `SEEDS=5000 npx vitest run test/sim` runs more; `npm run sim` runs them on all
 * cores.
 */
import { expect, test } from 'vitest';
import { runOrThrow, runSeed, runShare, SEEDS, STEPS } from './share.ts';

const LAST = Math.floor(SEEDS / 2);

test(`the first ${LAST} of ${SEEDS} runs violate no invariant`, { timeout: 3_600_000 }, () => runShare(1, LAST));

/** A seed that has found a fault is added here with the fix. */
const FINDERS = [104, 128, 271, 4_242_465, 8_001_047, 8_001_835, 8_002_045, 15_767_248];

test.each(FINDERS)('seed %i, which has found a fault, violates no invariant', (seed) => {
  expect(runOrThrow(seed).counts.get('committed')).toBeGreaterThan(0);
});

test('a seed determines its run', () => {
  for (const seed of [3, 8, 21]) {
    const [one, other] = [runSeed(seed, STEPS), runSeed(seed, STEPS)];
    expect(one.hash).toBe(other.hash);
    expect(one.counts).toEqual(other.counts);
  }
  expect(runSeed(3, STEPS).hash).not.toBe(runSeed(8, STEPS).hash);
});
