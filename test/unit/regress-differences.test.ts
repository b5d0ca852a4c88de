import { expect, it } from 'vitest';
import { countDifferences, forVersion, surprises } from '../regress/differences.ts';

const section = (name: string, ...lines: string[]): string =>
  [
    `diff -U3 /t/expected/${name}_1.out /t/results/${name}.out`,
    `--- /t/expected/${name}_1.out\t2030-01-01`,
    `+++ /t/results/${name}.out\t2030-01-01`,
    '@@ -1,3 +1,4 @@',
    ...lines,
    '',
  ].join('\n');

it("counts a test's changed lines, except those about the proxy's publication", () => {
  const diffs =
    section('collate.icu', ' same', '--- a removed comment', '+added', '+Publications:') +
    section('described', '+Publications:', '+    "pgmm"', '+Replica Identity: FULL') +
    section('published', '+    "pgmm_other"');
  expect([...countDifferences(diffs)]).toEqual([
    ['collate.icu', 2],
    ['published', 1],
  ]);
  expect(countDifferences('').size).toBe(0);
});

it('does not count the moved notices of a test that varies, but all its other lines', () => {
  const lines = ['-s2: NOTICE:  moved', '-s2: NOTICE:  lost', '-row', ' step', '+s2: NOTICE:  moved', '+row'];
  const diffs = section('varying', ...lines, '+s2: NOTICE:  moved') + section('fixed', ...lines);
  const counts = countDifferences(diffs, { varying: { lines: 0, varies: true, cause: '' } });
  expect(Object.fromEntries(counts)).toEqual({ varying: 4, fixed: 5 });
});

it('reports a new difference, a larger one, and one that has gone', () => {
  const entry = { lines: 2, cause: '' };
  const counts = new Map(Object.entries({ added: 1, larger: 3, known: 2 }));
  const expected = { larger: entry, known: entry, gone: entry, omitted: entry };
  expect(surprises(['added', 'larger', 'known', 'gone', 'equal'], counts, expected)).toEqual([
    'added: 1 lines differ, and none are expected',
    'larger: 3 lines differ, and at most 2 are expected',
    'gone: passes, so remove it from the list',
  ]);
});

it('lets a test pass whose difference varies, but still limits its lines', () => {
  const entry = { lines: 2, varies: true, cause: '' };
  expect(surprises(['equal', 'larger'], new Map([['larger', 3]]), { equal: entry, larger: entry })).toEqual([
    'larger: 3 lines differ, and at most 2 are expected',
  ]);
});

it('takes the limits of one major version, and omits a test without limits on every version', () => {
  const listed = {
    both: { lines: { 15: 2, 18: 4 }, cause: '' },
    older: { lines: { 15: 2 }, cause: '' },
    omitted: { cause: '' },
  };
  expect(forVersion(listed, '18')).toEqual({ both: { lines: 4, cause: '' }, omitted: { cause: '' } });
});
