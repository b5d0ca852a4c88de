import { describe } from 'vitest';
import { CASES, testCrashes } from './crashes.ts';
import { RUN_SEED } from '../support/seed.ts';

/** One case of crash-matrix.test.ts for each role, chosen by the seed. The matrix of versions runs these. */
const SAMPLE = ['coordinator', 'participant', 'leader'].map((role) => {
  const cases = CASES.filter(({ point }) => point.startsWith(role));
  return cases[RUN_SEED % cases.length];
});

describe('a process that dies at a step of the commit protocol', () => testCrashes(SAMPLE));
