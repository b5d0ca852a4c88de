import { expect, it } from 'vitest';
import { AttemptTraces } from '../../../src/session/backend/attempt-traces.ts';

function tracesOf(sql: string): [areDetectable: boolean, isRefused: boolean] {
  const traces = new AttemptTraces();
  traces.recordText(Buffer.from(sql), 0, sql.length);
  return [traces.areDetectable, traces.refusal !== undefined];
}

it.each([
  ['SELECT pg_catalog.setseed($1)', true, false],
  ['SET SEED TO 0.5', true, false],
  [`SELECT set_config('seed', '0.5', false)`, true, false],
  ['SELECT FROM t WHERE t.xmin::text = (txid_current() % 4294967296)::text', true, true],
  ['SELECT FROM t WHERE AGE(XMIN) = 0', true, true],
  ['UPDATE game SET seed = 1', false, false],
  ['UPDATE t SET n = 1 WHERE xmin = $1', false, false],
  ['SELECT age(xmin) FROM pg_replication_slots', false, false],
  ['SELECT txid_current(), backend_xmin FROM pg_stat_activity', false, false],
])('knows whether %s can detect that a statement has stepped back', (sql, ...expected) => {
  expect(tracesOf(sql)).toEqual(expected);
  expect(tracesOf(`SELECT '${'seed xmin0 '.repeat(20_000)}'; ${sql}`)).toEqual(expected);
});
