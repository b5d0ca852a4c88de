import { beforeAll, describe, expect, it } from 'vitest';
import { classify } from '../../../src/sql/classify.ts';
import { loadParser, mayBeAccepted, parse } from '../../../src/sql/text/parser.ts';
import { descendants } from '../../../src/sql/text/tree.ts';
import { refusalOfUnparsed } from '../../../src/sql/text/unparsed.ts';

beforeAll(loadParser);

const UPSERT = 'INSERT INTO t VALUES (1) ON CONFLICT (id) DO SELECT';

describe('the syntax of PostgreSQL 19', () => {
  it.each([
    ['SELECT lag(n) IGNORE NULLS OVER (), lead(n) respect /* ) */ nulls OVER w FROM t', 'write', false],
    ['CREATE VIEW v AS SELECT lag(n) IGNORE NULLS OVER () FROM t', 'ddl', false],
    [`${UPSERT} RETURNING *`, 'write', false],
    [`${UPSERT} FOR NO KEY UPDATE WHERE t.n > 0 RETURNING *`, 'write', true],
    [`WITH w AS (${UPSERT} FOR SHARE RETURNING *) TABLE w`, 'write', true],
    ['COPY public.t TO STDOUT (FORMAT json, FORCE_ARRAY)', 'read', false],
    ['COPY (SELECT 1::json) TO STDOUT JSON', 'read', false],
    ['SET LOCAL search_path TO NULL', 'local', false],
    ['CHECKPOINT (MODE fast, FLUSH_UNLOGGED)', 'local', false],
  ])('is classified in %s', (sql, type, locks) => {
    expect(classify(sql)).toMatchObject([{ kind: { type }, locks, start: 0, end: sql.length }]);
    expect(mayBeAccepted(Buffer.from(sql))).toBe(true);
  });

  it('keeps the offsets of the original text', () => {
    const texts = [`${UPSERT} WHERE first(1) RETURNING second(2)`, 'SELECT third(n) IGNORE NULLS OVER (), fourth()'];
    const sql = `${texts.join('; ')};`;
    const statements = parse(sql) ?? [];
    expect(statements.map(({ start, end }) => sql.slice(start, end))).toEqual(texts);
    const called = [...descendants(statements, 'FuncCall')].map(
      ({ location }) => /^\w+/.exec(sql.slice(location))?.[0],
    );
    expect(called.sort()).toEqual(['first', 'fourth', 'second', 'third']);
  });

  it('is not confused with the action of a rule', () => {
    const [rule] = parse('CREATE RULE r AS ON INSERT TO t DO SELECT 1; SET search_path TO NULL') ?? [];
    expect(rule).toMatchObject({ name: 'RuleStmt', node: { actions: [{ SelectStmt: {} }] } });
  });

  it.each([
    ['SELECT 1; /* */ repack t', 'REPACK is'],
    [`ALTER SYSTEM SET shared_preload_libraries TO NULL`, 'NULL as the stored value'],
    [`SELECT 'repack' nonsense nonsense`, 'could not parse'],
  ])('is not parsed in %s', (sql, message) => {
    expect(parse(sql)).toBeUndefined();
    expect(refusalOfUnparsed(Buffer.from(sql)).message).toContain(message);
  });
});
