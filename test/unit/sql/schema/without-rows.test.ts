import { beforeAll, describe, expect, it } from 'vitest';
import { loadParser, parse } from '../../../../src/sql/text/parser.ts';
import { withoutRows } from '../../../../src/sql/schema/without-rows.ts';

describe('a statement as the other nodes run it', () => {
  beforeAll(() => loadParser());

  it.each([
    ['CREATE TABLE x AS SELECT 1 WITH DATA;', 'CREATE TABLE x AS SELECT 1 WITH NO DATA'],
    ['CREATE TABLE x AS SELECT 1 -- one', 'CREATE TABLE x AS SELECT 1 WITH NO DATA'],
    [`SELECT 'é', 2 /* c */ INTO TABLE a."B c" FROM t`, `CREATE TABLE a."B c" AS SELECT 'é', 2 FROM t WITH NO DATA`],
    ['SELECT 1 INTO x UNION SELECT 2', 'CREATE TABLE x AS SELECT 1 UNION SELECT 2 WITH NO DATA'],
    ['EXPLAIN (ANALYZE, COSTS OFF) CREATE TABLE x AS SELECT 1', 'CREATE TABLE x AS SELECT 1 WITH NO DATA'],
    ['EXPLAIN ANALYZE CREATE TABLE x AS SELECT 1 WITH NO DATA', 'CREATE TABLE x AS SELECT 1 WITH NO DATA'],
    [
      'EXPLAIN (ANALYZE) CREATE MATERIALIZED VIEW x AS SELECT 1 WITH NO DATA;',
      'CREATE MATERIALIZED VIEW x AS SELECT 1 WITH NO DATA',
    ],
    ['EXPLAIN ANALYZE SELECT 1 INTO x', 'CREATE TABLE x AS SELECT 1 WITH NO DATA'],
    ['REFRESH MATERIALIZED VIEW a.b', 'REFRESH MATERIALIZED VIEW a.b WITH NO DATA'],
  ])('%s', (statement, expected) => {
    expect(withoutRows(statement).replace(/ +/g, ' ')).toBe(expected);
    expect(parse(withoutRows(statement))).toHaveLength(1);
  });

  it.each(['CREATE TABLE x AS SELECT 1 WITH NO DATA', 'CREATE VIEW v AS SELECT 1', 'CREATE TABLE t (a int)'])(
    'leaves %s alone',
    (statement) => expect(withoutRows(statement)).toBe(statement),
  );
});
