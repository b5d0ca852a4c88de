import { beforeAll, expect, it } from 'vitest';
import { Classifier } from '../../../src/sql/classifier.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';

const NAMES = { volatileNames: new Set<string>(), taintedRelations: new Set<string>() };

beforeAll(loadParser);

it.each([
  [0, [false, false]],
  [1, [true, false]],
  [2, [true, true]],
])('remembers the last %i texts where that is the size of its cache', (size, remembered) => {
  const classifier = new Classifier(() => NAMES, false, size);
  const classify = (sql: string): unknown => classifier.classify(Buffer.from(sql));
  const [begin, commit] = ['BEGIN', 'COMMIT'].map(classify);
  expect([classify('COMMIT') === commit, classify('BEGIN') === begin]).toEqual(remembered);
});

it('leaves a long script to another thread, unread', () => {
  const classifier = new Classifier(() => NAMES);
  const script = Buffer.from('INSERT INTO t VALUES (1);'.repeat(20_000));
  expect(classifier.examine(script, 0, script.length)).toBe('parse');
  expect(classifier.classify(script)).toEqual({ type: 'later' });
});
