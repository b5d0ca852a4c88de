import { expect, it } from 'vitest';
import { withClusterFunctions } from '../../../src/sql/cluster-functions.ts';

it.each([
  [`SELECT 'é',PG_CANCEL_BACKEND (1)`, `SELECT 'é', multimaster.PG_CANCEL_BACKEND (1)`],
  ['SELECT"pg_catalog".pg_terminate_backend(1)', 'SELECT multimaster.pg_terminate_backend(1)'],
  ['SELECT admin.pg_cancel_backend(1)', undefined],
  [`SELECT 'pg_cancel_backend(1)' pg_cancel_backend -- pg_cancel_backend(1)`, undefined],
  ['SELECT FROM t AS pg_cancel_backend (a)', undefined],
])('%s is sent as %s', (sql, expected) => {
  expect(withClusterFunctions(sql)?.sql).toBe(expected);
});
