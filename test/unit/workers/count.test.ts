import { expect, test } from 'vitest';
import { automaticWorkers } from '../../../src/workers/count.ts';

const GB = 2 ** 30;

test('auto means no workers on a small machine, and grows with the cores as far as memory allows', () => {
  const counts = [1, 2, 3, 4, 8, 16, 128].map((cores) => automaticWorkers({ cores, memory: 64 * GB }));
  expect(counts).toEqual([0, 0, 0, 2, 3, 6, 8]);
  expect([0.5, 2].map((size) => automaticWorkers({ cores: 16, memory: size * GB }))).toEqual([0, 4]);
});
