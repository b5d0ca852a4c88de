import { beforeAll, expect, it } from 'vitest';
import { nameUse } from '../../../src/sql/name-use.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';

beforeAll(loadParser);

const use = (sql: string) => nameUse(sql, 'owner', '"$user", tenant, public');

it.each([
  ['CREATE TABLE t (a int)', []],
  ['ALTER TABLE t ADD a int', []],
  ['GRANT SELECT ON t TO r', []],
  ['REVOKE SELECT ON t, s.u FROM r', ['tenant t', 's u']],
  ['REVOKE USAGE ON SCHEMA s FROM r', ['s']],
  ['GRANT SELECT ON ALL TABLES IN SCHEMA a, "B" TO r', ['a', 'b']],
  ['ALTER DEFAULT PRIVILEGES IN SCHEMA s GRANT SELECT ON TABLES TO r', ['s']],
  ['ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO r', ['']],
  ['GRANT a TO b', ['a']],
  ['DROP OWNED BY r', ['r']],
  ['DROP TABLE IF EXISTS t, s."two words"', ['tenant t', 's two words']],
  ['DROP TRIGGER IF EXISTS g ON t', ['tenant t g']],
  ['DROP FUNCTION f(int)', ['tenant f']],
  ['ALTER SCHEMA a RENAME TO b', ['a', 'b']],
  ['ALTER TYPE s.a RENAME TO b', ['s a', 's b']],
  ['ALTER TABLE t SET SCHEMA s', ['tenant t', 's t']],
])('%s changes the meaning of %j', (sql, names) => {
  expect(use(sql).changes.map((words) => words.join(' '))).toEqual(names);
});

it('counts the role and the search path as words of a statement', () => {
  expect(use('DROP VIEW Über').words).toEqual(['owner', 'tenant', 'public', 'drop', 'view', 'über']);
});
