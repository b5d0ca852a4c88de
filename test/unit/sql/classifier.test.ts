import { beforeAll, expect, it } from 'vitest';
import { Classifier } from '../../../src/sql/classifier.ts';
import { loadParser } from '../../../src/sql/parser.ts';

beforeAll(loadParser);

it.each([
  [0, [false, false]],
  [1, [true, false]],
  [2, [true, true]],
])('remembers the last %i texts where that is the size of its cache', (size, remembered) => {
  const names = { volatileNames: new Set<string>(), taintedRelations: new Set<string>(), hidesLocks: false };
  const classifier = new Classifier(() => names, false, size);
  const classify = (sql: string): unknown => classifier.classify(Buffer.from(sql));
  const [begin, commit] = ['BEGIN', 'COMMIT'].map(classify);
  expect([classify('COMMIT') === commit, classify('BEGIN') === begin]).toEqual(remembered);
});
