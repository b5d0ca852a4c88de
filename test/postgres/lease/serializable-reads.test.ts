import type pg from 'pg';
import { beforeAll, describe, expect, it } from 'vitest';
import { WITH_WORKERS } from '../../support/cluster.ts';
import { useCluster } from '../../support/fixture.ts';
import { endOf } from '../../support/lease-cases.ts';

const REPORT = 'SELECT n, (SELECT count(*)::int FROM receipt) AS receipts FROM batch';
const LEVEL = 'ISOLATION LEVEL SERIALIZABLE';
const AS_DEFAULT = 'SET default_transaction_isolation = serializable';

/** The statements before the report, and whether they make it SERIALIZABLE. */
const WAYS: readonly (readonly [string[], boolean])[] = [
  [[`BEGIN ${LEVEL} READ ONLY`], true],
  [[`START TRANSACTION READ ONLY, DEFERRABLE, ${LEVEL}`], true],
  [['BEGIN', `SET TRANSACTION ${LEVEL}, READ ONLY`], true],
  [[`BEGIN ${LEVEL} READ ONLY`, 'COMMIT AND CHAIN'], true],
  [[AS_DEFAULT], true],
  [[AS_DEFAULT, 'BEGIN READ ONLY'], true],
  [[`SET SESSION CHARACTERISTICS AS TRANSACTION ${LEVEL}, READ ONLY`], true],
  [[AS_DEFAULT, 'BEGIN', 'RESET default_transaction_isolation', 'ROLLBACK'], true],
  [['BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY'], false],
  [[AS_DEFAULT, 'BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY'], false],
  [[AS_DEFAULT, 'SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED'], false],
  [[AS_DEFAULT, 'DISCARD ALL'], false],
  [[`BEGIN ${LEVEL} READ ONLY`, 'COMMIT'], false],
];

describe.each([
  ['simple', { env: { PGMM_AUTO_WORKERS: '0' } }],
  ['extended', WITH_WORKERS],
])('a report on another node, in the %s protocol', (queryMode, options) => {
  const c = useCluster({ ...options, asSuperuser: true });
  const send = (client: pg.Client, text: string) => client.query({ text, queryMode } as pg.QueryConfig);

  beforeAll(() => c.run('CREATE TABLE batch AS SELECT 1 AS n', 'CREATE TABLE receipt (batch int)'));

  /** Reads a closed batch while a transaction that adds a receipt to it is open. Returns how that transaction ends. */
  async function lateReceipt(read: () => Promise<pg.QueryResult | undefined>): Promise<string> {
    await c.on(1, 'UPDATE batch SET n = 1', 'DELETE FROM receipt');
    const [late, closer] = [await c.connect(1), await c.connect(1)];
    await late.query(`BEGIN ${LEVEL}; INSERT INTO receipt SELECT n FROM batch`);
    await closer.query(`BEGIN ${LEVEL}; UPDATE batch SET n = 2; COMMIT`);
    expect((await read())?.rows).toEqual([{ n: 2, receipts: 0 }]);
    const ending = await endOf(late.query('COMMIT'));
    await Promise.all([late.end(), closer.end()]);
    return ending;
  }

  it.each(WAYS)('after %j, is SERIALIZABLE: %s', async (statements, isSerializable) => {
    const reader = await c.connect(2);
    const ending = await lateReceipt(async () => {
      for (const statement of statements) await send(reader, statement);
      return await send(reader, REPORT);
    });
    await reader.end();
    expect(ending).toBe(isSerializable ? '40001' : 'ok');
  });

  it('is SERIALIZABLE as part of a Query', async () => {
    const read = async () => [await c.client(2).query(`BEGIN ${LEVEL} READ ONLY; ${REPORT}; COMMIT`)].flat()[1];
    expect(await lateReceipt(read)).toBe('40001');
  });

  it("follows the default in the server's configuration, also after a RESET", async () => {
    const server = await c.direct(2);
    await server.query('ALTER SYSTEM SET default_transaction_isolation = serializable');
    await server.query('SELECT pg_reload_conf()');
    await expect
      .poll(async () => (await server.query<object>('SHOW default_transaction_isolation')).rows)
      .toEqual([{ default_transaction_isolation: 'serializable' }]);
    const reader = await c.connect(2);
    expect(await lateReceipt(() => send(reader, REPORT))).toBe('40001');
    await send(reader, "SET default_transaction_isolation = 'read committed'");
    expect(await lateReceipt(() => send(reader, REPORT))).toBe('ok');
    await send(reader, 'RESET ALL');
    expect(await lateReceipt(() => send(reader, REPORT))).toBe('40001');
  });
});
