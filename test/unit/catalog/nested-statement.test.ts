import { beforeAll, describe, expect, it } from 'vitest';
import { readNestedStatement } from '../../../src/catalog/nested-statement.ts';
import { STATEMENT_SETTINGS } from '../../../src/catalog/statement-settings.ts';
import { nestedTextOf } from '../../../src/sql/schema/nested-text.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';

beforeAll(loadParser);

const BLOCK = 'PL/pgSQL function inline_code_block line 1 at SQL statement';

function read(more: { stack: string; number?: number; source?: string }, isDecided = false): string {
  const nested = { tag: 'ANY', number: 0, role: 'owner', sessionRole: 'a "b"', settings: {}, ...more };
  return nestedTextOf(JSON.stringify(nested), isDecided, STATEMENT_SETTINGS).statement;
}
const within = (text: string, callers = BLOCK) => ({ stack: `SQL statement "${text}"${callers && `\n${callers}`}` });

describe('a schema statement inside a function', () => {
  it('is found in the call stack, whatever quotes and lines it has', () => {
    const text = `CREATE TABLE "a""b" (\n  c text DEFAULT 'x"\ny'\n)`;
    expect(read(within(text))).toBe(text);
    expect(read(within(text, ''))).toBe(text);
    expect(read(within(text, `PL/pgSQL function f() line 3 at EXECUTE\nSQL statement "SELECT f()"\n${BLOCK}`))).toBe(
      text,
    );
  });

  it('is never confused with another, even if a name resembles the end of the text', () => {
    expect(() => read(within(`DROP TABLE "a""\n${BLOCK}"`))).toThrow('could not determine the text');
  });

  it('is chosen among several in a text by the number that have run', () => {
    const text =
      'CREATE TABLE é (a int); INSERT INTO é VALUES (1); SELECT 1 AS x INTO b; CREATE ROLE r; DROP TABLE é, b ;';
    const of = (number: number) => read({ ...within(text), number }).trim();
    expect([0, 1, 2, 3].map(of)).toEqual([
      'CREATE TABLE é (a int)',
      'SELECT 1 AS x INTO b',
      'DROP TABLE é, b',
      'CREATE TABLE é (a int)',
    ]);
  });

  it('can be a set operation with INTO', () => {
    const first = 'SELECT 1 INTO a UNION SELECT 2';
    expect(read(within(`${first}; DROP TABLE b`))).toBe(first);
  });

  it('is found by its number in an SQL function', () => {
    const source = 'SELECT 1; CREATE TABLE a (b int)';
    expect(read({ stack: `SQL function "f" statement 2\n${BLOCK}`, source }).trim()).toBe('CREATE TABLE a (b int)');
    expect(() => read({ stack: `SQL function "f" statement 3`, source })).toThrow('could not determine the text');
  });

  it("has SESSION_USER replaced by the user's name", async () => {
    expect(read(within(`ALTER TABLE "é" OWNER TO SESSION_USER`))).toBe(`ALTER TABLE "é" OWNER TO "a ""b"""`);
    expect(read(within('GRANT SELECT ON t TO x, session_user, current_user'))).toBe(
      'GRANT SELECT ON t TO x, "a ""b""", current_user',
    );
    const { role, sessionRole } = await readNestedStatement(
      JSON.stringify({
        ...within('DROP TABLE t'),
        tag: 'DROP TABLE',
        number: 0,
        role: 'owner',
        sessionRole: 'u',
        settings: {},
      }),
      false,
    );
    expect([role, sessionRole]).toEqual(['owner', 'owner']);
  });

  it('is subject to the limits only while its transaction can be refused', () => {
    const view = `CREATE VIEW v AS SELECT 1${' UNION SELECT 1'.repeat(5001)}`;
    for (const nested of [within(view), { stack: 'SQL function "f" statement 1', source: view }]) {
      expect(() => read(nested)).toThrow('exceeds the limit of 5000 levels');
      expect(read(nested, true)).toBe(view);
    }
  });
});
