import { expect, it } from 'vitest';
import { Effect, findEffects } from '../../../src/sql/session-effects.ts';

function summary(sql: string, isBody: boolean): string {
  const { effects, settings, parameters } = findEffects(Buffer.from(sql), isBody);
  if ((effects & Effect.hidden) !== 0) return 'hidden';
  const names = Object.entries(Effect).flatMap(([name, bit]) => ((effects & bit) === 0 ? [] : name));
  return [...names, ...settings, ...parameters].join(' ');
}

it.each([
  [`UPDATE t SET a = 'set a.b = 1; execute x' -- set_config(x)`, ''],
  [`INSERT INTO t VALUES ('x') ON CONFLICT (a) DO UPDATE SET b = 'load'`, ''],
  ['BEGIN; SET TRANSACTION READ ONLY; SET LOCAL work_mem = 64; COMMIT', ''],
  ['SET LOCAL a.b = 1', 'a.b'],
  ['SET local.b = 1', 'state local.b'],
  ['set session "A.b".c to 1', 'state a.b.c'],
  ['RESET a.b', 'state a.b'],
  [`SELECT pg_catalog."set_config"($$a.b$$::text, f(1, true), false)`, 'state a.b'],
  [`SELECT set_config($2, $1, true)`, '2'],
  [`SELECT set_config(key, value, true) FROM t`, ''],
  [`SELECT set_config(key, value, NOT true) FROM t`, 'hidden'],
  [`SELECT set_config('a.b' || 'c', '', false)`, 'hidden'],
  [`SELECT set_config('a.'\n'b', '', false)`, 'hidden'],
  [String.raw`SELECT set_config(E'a\x2eb', '', false)`, 'hidden'],
  [String.raw`SELECT U&"set\005fconfig"('a.b', '', false)`, 'hidden'],
  [`PREPARE p AS SELECT set_config($1, '', false)`, 'hidden'],
  ['SET ä.b = 1', 'hidden'],
  ['SET seed = 0', 'hidden'],
  [`LOAD 'x'`, 'hidden'],
  [`DO 'BEGIN x; END' LANGUAGE plperl`, 'hidden'],
  [`DO $$ BEGIN x; END $$ LANGUAGE plpgsql`, 'state'],
  ['SELECT 1 INTO TEMP t', 'state'],
  ['SELECT pg_try_advisory_xact_lock(1)', 'lock'],
  ['SELECT FROM t FOR KEY SHARE', 'explicitLock'],
  ['LOCK t', 'explicitLock'],
  [`COPY t TO PROGRAM 'x'`, 'external'],
  [`ALTER SYSTEM SET work_mem = 64`, 'state external'],
])('the statement %s has the effects "%s"', (sql, expected) => {
  expect(summary(sql, false)).toBe(expected);
});

it.each([
  ['BEGIN UPDATE t SET a = 1 RETURNING a INTO x; END', ''],
  ['BEGIN IF x THEN SET a.b = 1; END IF; END', 'state a.b'],
  [`BEGIN EXECUTE 'SET a.b = ' || x; END`, 'state dynamic a.b'],
  [`BEGIN EXECUTE format('SET ROLE %I', x); END`, 'state dynamic'],
  [`BEGIN EXECUTE format('INSERT INTO %I SELECT $1.*', x) USING new; END`, 'dynamic'],
  [`BEGIN EXECUTE 'UPDATE ' || x || ' SET a = 1'; END`, 'dynamic'],
  [`BEGIN EXECUTE 'SET a.b' || x || ' = 1'; END`, 'hidden'],
  [`BEGIN EXECUTE format('SET %s = 1', x); END`, 'hidden'],
  ['BEGIN EXECUTE x; END', 'hidden'],
  [`BEGIN EXECUTE 'UPDATE ' || x || ' SET ' || y || ' = 1'; END`, 'dynamic'],
  [`DECLARE q text := 'SELECT 1'; BEGIN EXECUTE q; END`, 'dynamic'],
  [`DECLARE q text; BEGIN q = format('DELETE FROM %I', x); q := q || ' WHERE a'; EXECUTE q USING new; END`, 'dynamic'],
  [`DECLARE q text := ''; BEGIN IF x THEN q := 'SET a.b = 1'; END IF; EXECUTE q; END`, 'state dynamic a.b'],
  [`DECLARE q text := ''; BEGIN q := q || x; EXECUTE q; END`, 'hidden'],
  [`DECLARE q text := 'SELECT 1'; BEGIN q := x; EXECUTE q; END`, 'hidden'],
  [`DECLARE q text := 'SELECT 1'; BEGIN SELECT 1, x INTO n, q; EXECUTE q; END`, 'hidden'],
  [`DECLARE q text := 'SELECT 1'; BEGIN FOR q IN TABLE t LOOP EXECUTE q; END LOOP; END`, 'hidden'],
  [`DECLARE q text := 'SELECT 1'; BEGIN CALL p(q); EXECUTE q; END`, 'hidden'],
  [`BEGIN IF x THEN q := 'SELECT 1'; END IF; EXECUTE q; END`, 'hidden'],
  [`SELECT set_config($1, '', false)`, 'hidden'],
])('the body %s has the effects "%s"', (sql, expected) => {
  expect(summary(sql, true)).toBe(expected);
});
