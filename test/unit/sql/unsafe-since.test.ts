import { expect, it } from 'vitest';
import { Classifier } from '../../../src/sql/classifier.ts';
import { NOTHING_KNOWN } from '../../../src/sql/names.ts';

it('distrusts a prepared read only if one of its names, or any operator, has become unsafe since', () => {
  let names = { ...NOTHING_KNOWN, volatileNames: new Set(['old']) };
  const classifier = new Classifier(() => names);
  const { edition } = classifier.unsafeSince;
  const affected = (...texts: string[]) =>
    texts.map((sql) => {
      const words = classifier.words(Buffer.from(sql), 0, sql.length, { encoding: 'UTF8', standardStrings: true });
      return classifier.unsafeSince.affects(edition, words);
    });
  names = { ...names, volatileNames: new Set(['old', 'f']), taintedRelations: new Set(['v']) };
  expect(affected('SELECT f()', 'TABLE v', 'SELECT old FROM t')).toEqual([true, true, false]);
  names = { ...names, volatileOperators: new Set(['###']) };
  expect(affected('SELECT old FROM t')).toEqual([true]);
});
