import { expect, it } from 'vitest';
import { withoutHiddenData } from '../../../src/cluster/error-reports.ts';

const TABLE = { s: 'public', t: 't' };
const OWN = 'PL/pgSQL function multimaster.compare_checksums(bytea) line 7 at RAISE';

it("removes the CONTEXT and the internal query of a peer's error", () => {
  const fields = { ...TABLE, n: 't_pkey', R: '_bt_check_unique' };
  const report = { sqlstate: '23505', message: 'duplicate key', hint: 'a hint' };
  const shown = withoutHiddenData({
    ...report,
    fields: { ...fields, W: 'COPY t, line 1: "secret"', q: 'SELECT secret' },
  });
  expect(shown).toEqual({ ...report, fields });
});

it.each([
  [true, '40001', 'Transaction "pgmm:c:2:1:1:1" of node 2 won on table "t".', {}],
  [true, '53100', 'It happened on node 3.', { R: 'mdextend' }],
  [true, '42P17', 'Every node computes it.', { R: 'exec_stmt_raise', W: OWN }],
  [true, '23505', 'Key (id)=(1) already exists.', { ...TABLE, R: '_bt_check_unique' }],
  [true, '23503', 'Key (a)=(2) is not present in table "p".', TABLE],
  [false, '23503', 'Key (id)=(1) is still referenced from table "t".', { ...TABLE, R: 'ri_ReportViolation' }],
  [false, '23514', 'Failing row contains (secret).', { R: 'ExecConstraints' }],
  [false, '22P02', 'Token "secret" is invalid.', { R: 'json_errsave_error', W: OWN }],
  [false, '40001', 'secret', { R: 'exec_stmt_raise', W: `PL/pgSQL function f() line 1 at RAISE\n${OWN}` }],
])('keeps (%s) the DETAIL of %s: %s', (isKept, sqlstate, detail, fields) => {
  expect(withoutHiddenData({ sqlstate, message: '', detail, fields }).detail).toBe(isKept ? detail : undefined);
});
