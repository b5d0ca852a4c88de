import { expect, it } from 'vitest';
import { identifiersIn, readName } from '../../../src/runtime/sql-text.ts';

it.each([
  ['"$user", public', ['$user', 'public']],
  ['Sales,\t"A, ""b"""', ['sales', 'A, "b"']],
  ['Ärger, a\u00a0b', ['Ärger', 'a\u00a0b']],
  ['""', ['']],
  ['', []],
])('reads the list %j as PostgreSQL does', (list, names) => {
  expect(identifiersIn(list).map(readName)).toEqual(names);
});
