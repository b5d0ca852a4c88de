/** Small transactions beside a large one. The live slot's walsender is paused, so that no test depends on speed. */
import type pg from 'pg';
import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import type { LargeTransaction } from '../../src/replication/large-transactions.ts';
import { WITH_WORKERS } from '../support/cluster.ts';
import { BOTH_VERSIONS } from '../support/postgres.ts';
import { useCluster } from '../support/fixture.ts';
import { waitFor } from '../support/wait-for.ts';

/** Inserts 6 MB. */
const ROWS = `INSERT INTO large SELECT gen_random_uuid(), repeat('x', 1500) FROM generate_series(1, 4000)`;
const EXPRESS = `SELECT active_pid AS pid FROM pg_replication_slots WHERE slot_name LIKE 'pgmm_express%'`;
const LIVE = `SELECT active_pid AS pid FROM pg_replication_slots WHERE slot_name LIKE 'pgmm_live%'`;
const LONG = { timeoutMs: 60_000 };

describe.each(BOTH_VERSIONS)('on $name', ({ postgresBin }) => {
  const c = useCluster({ ...WITH_WORKERS, postgresBin });
  const clients: pg.Client[] = [];
  const paused: number[] = [];

  beforeAll(async () => {
    await c.on(1, 'CREATE TABLE large (id uuid PRIMARY KEY, v text)', 'CREATE TABLE small (v text)');
  });
  afterEach(async () => {
    resumeDecoder();
    await Promise.all(clients.splice(0).map((client) => client.end()));
    await waitFor('the express slot is dropped', async () => (await direct(EXPRESS)).length === 0, LONG);
    await waitFor('the status has no large transaction', async () => (await progress(1)).length === 0, LONG);
    await c.expectSame();
    await c.on(2, 'TRUNCATE large, small');
  });

  async function connect(node = 1): Promise<pg.Client> {
    const client = await c.connect(node);
    clients.push(client);
    return client;
  }

  async function direct(sql: string): Promise<{ pid: number }[]> {
    const server = await c.direct(1);
    return (await server.query<{ pid: number }>(sql).finally(() => server.end())).rows;
  }

  async function progress(node: number): Promise<readonly LargeTransaction[]> {
    const status = (await (await fetch(new URL('/status', c.cluster.node(node).metrics))).json()) as ClusterStatus;
    return status.largeTransactions ?? [];
  }

  const count = async (table: string): Promise<number | null> => (await c.on(2, `SELECT FROM ${table}`)).rowCount;
  const write = async (): Promise<unknown> => (await connect()).query(`INSERT INTO small VALUES ('a')`);

  /** Opens a large transaction on node 1, and pauses the decoder's walsender halfway through it. */
  async function beginLarge(): Promise<pg.Client> {
    const client = await connect();
    await client.query(`BEGIN; ${ROWS}`);
    await waitFor('the status shows the transaction', async () => (await progress(1)).length === 1, LONG);
    // Pause the walsender only while it is idle, and so holds none of PostgreSQL's internal locks.
    const idle = `${LIVE} AND active_pid IN (SELECT pid FROM pg_stat_activity WHERE wait_event ILIKE '%WaitForWal')`;
    await waitFor('the walsender is idle', async () => (await direct(idle)).length === 1, LONG);
    const [{ pid }] = await direct(LIVE);
    process.kill(pid, 'SIGSTOP');
    paused.push(pid);
    await client.query(ROWS);
    return client;
  }

  function resumeDecoder(): void {
    for (const pid of paused.splice(0)) process.kill(pid, 'SIGCONT');
  }

  it('small transactions of every kind commit first, and only once', async () => {
    const [large, small, listener] = [await beginLarge(), await connect(), await connect()];
    const payloads: unknown[] = [];
    await listener.on('notification', ({ payload }) => payloads.push(payload)).query('LISTEN news');
    for (const sql of [
      `INSERT INTO small VALUES ('a'); NOTIFY news, 'first'`,
      `SELECT FROM small FOR UPDATE; SAVEPOINT s; DELETE FROM small; ROLLBACK TO s`,
      `ALTER TABLE small ADD n int; INSERT INTO small VALUES ('b', 1)`,
      `DO $$ BEGIN ALTER TABLE small DROP n; END $$`,
      // The decoder receives this transaction in streamed blocks.
      `INSERT INTO small SELECT repeat('y', 1000) FROM generate_series(1, 1000)`,
    ])
      await small.query(`BEGIN; ${sql}; COMMIT`);
    const [shown] = await progress(1);
    expect(shown).toMatchObject({ database: 'postgres', state: 'decoding', gid: null });
    expect(shown.unreadWal).toBeGreaterThan(6e6);
    resumeDecoder();
    await large.query(`NOTIFY news, 'last'; COMMIT`);
    await waitFor('the last notification arrives', () => payloads.includes('last'));
    expect([payloads, await count('small'), await count('large')]).toEqual([['first', 'last'], 1002, 8000]);
  });

  it('they pass one large transaction that is prepared, and another that rolls back', async () => {
    const [first, second] = [await beginLarge(), await connect()];
    await second.query(`BEGIN; ${ROWS}`);
    await write();
    const commit = first.query(`SET LOCAL idle_in_transaction_session_timeout = '1s'; COMMIT`);
    await waitFor('it is prepared', async () => (await direct('TABLE pg_prepared_xacts')).length === 1, LONG);
    await write();
    await second.query('ROLLBACK');
    await write();
    resumeDecoder();
    await commit;
    expect([await count('small'), await count('large')]).toEqual([3, 8000]);
  });

  it('the decoder commits them if the express reader is lost, and no slot is left for another', async () => {
    const large = await beginLarge();
    await write();
    await direct(`SELECT pg_create_physical_replication_slot('filler_' || i)
      FROM generate_series(4, current_setting('max_replication_slots')::int) i`);
    await direct(`SELECT pg_terminate_backend(pid, 10000) FROM (${EXPRESS}) express`);
    const written = write();
    await waitFor('the log has the reason', () => c.cluster.log(1, 'proxy').includes('no spare replication'), LONG);
    resumeDecoder();
    await Promise.all([written, large.query('COMMIT')]);
    await direct(`SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_type = 'physical'`);
    expect([await count('small'), await count('large')]).toEqual([2, 8000]);
  });

  it("the status shows each node's progress", async () => {
    // A lock that was taken directly in PostgreSQL, by a prepared transaction, stops the replay at its last row.
    await direct(`BEGIN; LOCK small; PREPARE TRANSACTION 'obstacle'`);
    const commit = c.on(2, ROWS, `INSERT INTO small VALUES ('a')`);
    try {
      await waitFor('node 1 replays', async () => (await progress(1)).at(0)?.state === 'replaying', LONG);
      const isFetched = ({ state, bytes, fetched }: LargeTransaction): boolean =>
        state === 'sending' && fetched.some((one) => one.node === 3 && one.bytes === bytes);
      await waitFor('node 3 has all changes', async () => (await progress(2)).some(isFetched), LONG);
    } finally {
      await direct(`ROLLBACK PREPARED 'obstacle'`);
    }
    await commit;
  });

  it.each(['proxy', 'postgres'])('only the small ones remain after the %s process is killed', async (what) => {
    const large = await beginLarge();
    await write();
    const outcome = large.query('COMMIT').catch((error: unknown) => error);
    await write();
    // Killing PostgreSQL ends the paused walsender too.
    if (what === 'postgres') paused.length = 0;
    await c.cluster.dev('kill', '1', what);
    resumeDecoder();
    expect(await outcome).toBeInstanceOf(Error);
    await c.cluster.dev('start', '1', what);
    const isReady = async (): Promise<boolean> => (await fetch(new URL('/readyz', c.cluster.node(1).metrics))).ok;
    await waitFor('node 1 accepts writes', isReady, LONG);
    await write();
    expect([await count('small'), await count('large')]).toEqual([3, 0]);
  });
});
