import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { Needle } from '../../../src/runtime/needle.ts';

test('finds what indexOf finds, in short and in long texts', async () => {
  const text = (maxLength: number, minLength = 0): fc.Arbitrary<string> =>
    fc.string({ unit: fc.constantFrom('a', 'b', 'c'), minLength, maxLength, size: 'max' });
  await fc.assert(
    fc.property(text(5, 1), text(5), text(1000), text(5), (word, before, within, behind) => {
      const at = within.indexOf(word);
      const found = new Needle(word).find(
        Buffer.from(before + within + behind),
        before.length,
        before.length + within.length,
      );
      expect(found).toBe(at < 0 ? -1 : before.length + at);
    }),
    { numRuns: 500 },
  );
});
