import { beforeAll, expect, it, vi } from 'vitest';
import { Grammar, GrammarFailure } from '../../../../src/sql/text/grammar.ts';
import { withNotifyCalls } from '../../../../src/sql/notifications/notify.ts';
import { loadParser } from '../../../../src/sql/text/parser.ts';

beforeAll(loadParser);

it.each([
  'DECLARE a int; notify boolean; BEGIN notify := CASE WHEN a = 1 THEN notify ELSE notify END; END',
  "BEGIN RAISE '; NOTIFY a;'; /* ; NOTIFY a; */ END",
  'BEGIN CREATE RULE r AS ON INSERT TO t WHERE true DO (NOTIFY a; NOTIFY b; NOTIFY c); END',
  'BEGIN CREATE RULE r AS ON INSERT TO t DO INSERT INTO u (notify) SELECT notify a FROM v; END',
  "BEGIN EXECUTE 'NOTIFY a, $1' USING 1; END",
  "BEGIN NOTIFY a, 'no end; END",
  "BEGIN EXECUTE 'SELECT notify FROM t'; EXECUTE 'SELECT 1; NOTIFY a' || b; END",
])('leaves %s as it is', (body) => {
  expect(withNotifyCalls(body, 'plpgsql')).toBe(body);
});

it('changes nothing around a NOTIFY, control characters included', () => {
  expect(withNotifyCalls("SELECT 'ä\x01'; /* \f */ NOTIFY A -- end", 'sql')).toBe(
    "SELECT 'ä\x01'; /* \f */ SELECT pg_catalog.pg_notify('a', '') -- end",
  );
});

it('does not mistake a failure of the scanner for a body without NOTIFY', () => {
  vi.spyOn(Grammar.prototype, 'scan').mockImplementationOnce(() => {
    throw new GrammarFailure('out of memory');
  });
  expect(() => withNotifyCalls('NOTIFY a', 'sql')).toThrow('out of memory');
});
