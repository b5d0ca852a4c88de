import { expect, it, vi } from 'vitest';
import { Metrics } from '../../../src/admin/metrics.ts';
import { WideScopeLog } from '../../../src/admin/wide-scopes.ts';
import { withoutConstants } from '../../../src/sql/scopes/wide.ts';

it.each([
  [`/* secret */ DELETE FROM "T" WHERE a IN (1, -2.5, $1) -- secret`, true, 'DELETE FROM "T" WHERE a IN (?)'],
  [String.raw`VALUES ('a''b', E'\' secret'), (U&'c', true)`, true, 'VALUES (?)'],
  [String.raw`CALL p('\' secret')`, false, 'CALL p(?)'],
  ['DO $x$ secret $x$', true, 'DO ?'],
  [`CALL p('${'secret '.repeat(2000)}')`, true, 'CALL p(?'],
])('removes the constants of statement %#', (text, standardStrings, shown) => {
  expect(withoutConstants(Buffer.from(text), { encoding: 'UTF8', standardStrings })).toBe(shown);
});

it('limits the series and the log lines, and logs a skipped shape later', async () => {
  const [metrics, info] = [new Metrics(), vi.fn()];
  const log = new WideScopeLog(metrics, { info }, (name) => name);
  const lines = [0, 1, 60_000, 120_000].map((now) => {
    for (let i = 0; i < 40; i++)
      log.add({ database: 'd', table: 't', reason: 'unknown_rows', statement: `s${i}` }, now);
    return info.mock.calls.length;
  });
  expect(lines).toEqual([30, 30, 40, 40]);
  const { values } = await metrics.wideScopes.get();
  expect(values).toHaveLength(26);
  expect(values.at(-1)).toMatchObject({ labels: { shape: 'other' }, value: 60 });
});
