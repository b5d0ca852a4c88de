import { expect, it } from 'vitest';
import { PgError } from '../../../src/runtime/errors.ts';
import { withoutOwnCalls } from '../../../src/session/backend/own-calls.ts';
import { errorResponse, readErrorFields } from '../../../src/wire/backend-messages.ts';

const contextOf = (...lines: string[]): string | undefined => {
  const error = new PgError('0A000', 'no', { fields: { W: lines.join('\n') } });
  return readErrorFields(withoutOwnCalls(errorResponse(error)))['W'];
};

const OWN = [
  'PL/pgSQL function multimaster.place_view(oid) line 24 at RAISE',
  'SQL statement "SELECT multimaster.place_view(c.objid)\n  FROM pg_event_trigger_ddl_commands() c"',
  'PL/pgSQL function multimaster.on_ddl_statement() line 9 at PERFORM',
];

it("removes the proxy's own calls from an error's CONTEXT", () => {
  expect(contextOf(...OWN)).toBeUndefined();
  expect(contextOf('PL/pgSQL function pg_notify(text,text) line 12 at RAISE')).toBeUndefined();
});

it("keeps the client's calls before and after the proxy's", () => {
  const inner = 'PL/pgSQL function f() line 1 at RAISE';
  const outer = ['SQL statement "CREATE VIEW v\n  AS SELECT 1"', 'PL/pgSQL function g(text) line 3 at EXECUTE'];
  expect(contextOf(inner, ...OWN, ...outer)).toBe([inner, ...outer].join('\n'));
  expect(contextOf(...OWN.slice(0, 2), ...outer)).toBe(outer.join('\n'));
  expect(contextOf(inner, ...outer)).toBe([inner, ...outer].join('\n'));
});
