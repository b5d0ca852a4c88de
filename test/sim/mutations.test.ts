import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { MUTATIONS } from './mutations.ts';

test('the text that each mutation replaces occurs exactly once in the source', () => {
  const lost = MUTATIONS.flatMap(({ name, edits }) =>
    edits
      .filter(
        ([file, from]) => readFileSync(new URL(`../../${file}`, import.meta.url), 'utf8').split(from).length !== 2,
      )
      .map(([file, from]) => `${name}: ${file}: ${from}`),
  );
  expect(lost).toEqual([]);
});
