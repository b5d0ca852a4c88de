import { expect, it } from 'vitest';
import { READ, WRITE } from '../../../src/sql/kinds.ts';
import { sequenceTargets } from '../../../src/sql/sequence-targets.ts';

it.each([
  ['insert into t(a) values (1)', ['t']],
  ['/* a */ INSERT\nINTO "My ""s""".Tä$1 DEFAULT VALUES', ['"My ""s""".Tä$1']],
  ['WITH a AS (INSERT INTO a VALUES (1)) MERGE INTO b USING a ON true', ['a', 'b']],
  ['COPY s.t (a) FROM STDIN', ['s.t']],
  [`SELECT nextval ( 'a'), nextval('a'), nextval(pg_get_serial_sequence('t', 'id'))`, ['a', 't']],
  [`UPDATE t SET note = 'copy this into that'`, []],
])('finds the targets of %s', (sql, targets) => {
  const text = Buffer.from(sql);
  expect(sequenceTargets(WRITE, text, 0, text.length)).toEqual(targets);
  expect(sequenceTargets(READ, text, 0, text.length)).toEqual([]);
});
