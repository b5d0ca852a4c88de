import { expect, it } from 'vitest';
import { withEscapeStrings } from '../../../../src/sql/text/escape-strings.ts';

const { raw } = String;

it.each([
  [raw`SELECT 'é', 'a\'b', 'c\\'`, raw`SELECT 'é',  E'a\'b',  E'c\\'`],
  [raw`SELECT text'\t', N'\t', n'a'`, raw`SELECT text E'\t',  nchar E'\t', n'a'`],
  [`SELECT 'a'\n'\\t'`, `SELECT  E'a'\n'\\t'`],
  [raw`SELECT E'\t', $$'\t'$$, "'\t'" /* '\t' */`, raw`SELECT E'\t', $$'\t'$$, "'\t'" /* '\t' */`],
])('%j', (text, expected) => {
  expect(withEscapeStrings(text, { standard_conforming_strings: 'off' })).toBe(expected);
  expect(withEscapeStrings(text, { standard_conforming_strings: 'on' })).toBe(text);
});
