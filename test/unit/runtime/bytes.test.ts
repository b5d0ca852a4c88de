import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { Copier } from '../../../src/runtime/bytes.ts';

it('copies as Buffer.copy() does, between changing sources and targets', async () => {
  const part = fc.record({
    source: fc.nat(1),
    target: fc.nat(1),
    start: fc.nat(99),
    length: fc.nat(600),
    at: fc.nat(99),
  });
  const sources = [1, 7].map((step) => Buffer.from(Array.from({ length: 703 }, (_, i) => i * step)).subarray(3));
  const twoTargets = (): Buffer[] => [0, 1].map(() => Buffer.alloc(701).subarray(1));
  await fc.assert(
    fc.property(fc.array(part), (parts) => {
      const [copier, targets, expected] = [new Copier(), twoTargets(), twoTargets()];
      for (const { source, target, start, length, at } of parts) {
        copier.copy(sources[source], start, start + length, targets[target], at);
        sources[source].copy(expected[target], at, start, start + length);
      }
      expect(targets).toEqual(expected);
    }),
  );
});
