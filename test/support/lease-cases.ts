import pg from 'pg';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Fixture } from './fixture.ts';
import type { RunningCluster } from './running-cluster.ts';
import { waitFor } from './wait-for.ts';
import { openClient } from './clients.ts';

const ROWS = 2000;

/** The SQLSTATE of a query, or 'ok'. */
export const endOf = (query: Promise<unknown>): Promise<string> =>
  query.then(
    () => 'ok',
    (error: unknown) => (error as pg.DatabaseError).code ?? String(error),
  );

/** One of two transactions in a deadlock must fail. */
async function expectOneVictim(ends: readonly Promise<string>[]): Promise<void> {
  const sorted = (await Promise.all(ends)).sort();
  expect(sorted).toEqual(['40P01', 'ok']);
}

/** Declares the tests of the write lease with default settings. Test files run them with and without workers. */
export function leaseCases(cluster: () => Fixture<RunningCluster>): void {
  const opened: pg.Client[] = [];

  async function connect(node: number, uri = cluster().cluster.node(node).uri): Promise<pg.Client> {
    const client = await openClient(uri);
    opened.push(client);
    return client;
  }

  async function begun(node: number, ...statements: readonly string[]): Promise<pg.Client> {
    const client = await connect(node);
    for (const sql of ['BEGIN', ...statements]) await client.query(sql);
    return client;
  }

  /** Waits until a backend of this node waits for a lock in a statement that has this text. */
  async function blocked(node: number, text: string): Promise<void> {
    const direct = await connect(node, cluster().cluster.node(node).postgresUri);
    const sql = `SELECT FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND strpos(query, $1) > 0`;
    await waitFor(`node ${node} waits in ${text}`, async () => (await direct.query(sql, [text])).rowCount! > 0);
  }

  const awaitsTable = (node: number): Promise<unknown> =>
    waitFor('a migration waits', async () => (await cluster().on(node, 'TABLE multimaster.table_waits')).rowCount! > 0);

  /** Runs the work on two connections to each node. */
  const onAll = <T>(work: (client: pg.Client, n: number) => Promise<T>): Promise<T[]> =>
    Promise.all([0, 1, 2, 3, 4, 5].map(async (n) => work(await connect(1 + (n % 3)), n)));

  const value = async (id: number): Promise<unknown> =>
    (await cluster().rows(`SELECT n FROM t WHERE id = ${id}`))[0][0];
  const increment = (id: number): string => `UPDATE t SET n = n + 1 WHERE id = ${id}`;

  beforeEach(async () => {
    await cluster().on(
      1,
      `CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT generate_series(1, ${ROWS}), 0`,
    );
  });
  afterEach(async () => {
    await Promise.all(opened.splice(0).map((client) => client.end()));
    await cluster().on(1, 'DROP TABLE t');
  });

  it.each([
    ['UPDATE', [increment(1), increment(2)]],
    ['ON CONFLICT', ['INSERT INTO t VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1']],
    ['MERGE', ['MERGE INTO t USING (SELECT) s ON id = 1 WHEN MATCHED THEN UPDATE SET n = n + 1']],
    ['FOR UPDATE', ['SELECT FROM t WHERE id = 2 FOR UPDATE', increment(1)]],
    ['LOCK TABLE', ['LOCK TABLE t IN EXCLUSIVE MODE', increment(1)]],
    ['DO', [`DO $$ BEGIN ${increment(1)}; END $$`]],
  ])('commits every block with %s, in both protocols and beside single statements', async (_name, statements) => {
    await onAll(async (client, n) => {
      for (let round = 0; round < 8; round++) {
        const extended = n >= 3 && { queryMode: 'extended' };
        for (const text of ['BEGIN', ...statements, 'COMMIT']) await client.query({ text, ...extended });
        await client.query({ text: increment(1), ...extended });
      }
    });
    expect(await value(1)).toBe(String(6 * 8 * 2));
  });

  it('makes a second writer wait for an idle transaction, while other rows can be written', async () => {
    const first = await begun(1, increment(1));
    await (await begun(3, increment(2))).query('COMMIT');
    const second = await begun(2);
    const waiting = second.query(`${increment(1)} RETURNING n`);
    await blocked(2, increment(1));
    await first.query(increment(3));
    await first.query('COMMIT');
    expect((await waiting).rows).toEqual([{ n: 2 }]);
    await second.query('COMMIT');
    expect([await value(1), await value(2), await value(3)]).toEqual(['2', '1', '1']);
  });

  it('frees the rows of a transaction that is rolled back, or whose client has disconnected', async () => {
    const [first, second] = [await begun(1, increment(1)), await begun(1, increment(2))];
    const waiting = begun(2, increment(1), increment(2), 'COMMIT');
    await blocked(2, increment(1));
    await first.query('ROLLBACK');
    await second.end();
    await waiting;
    expect([await value(1), await value(2)]).toEqual(['1', '1']);
  });

  it('hands each job to one worker, while workers on all nodes have one', async () => {
    const take = 'DELETE FROM t WHERE id = (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id';
    const workers = await Promise.all([1, 2, 3].map((node) => begun(node)));
    const jobs = await Promise.all(
      workers.map(async (worker) => (await worker.query<{ id: number }>(take)).rows[0].id),
    );
    expect(jobs.sort()).toEqual([1, 2, 3]);
    await Promise.all(workers.map((worker) => worker.query('COMMIT')));
    expect(await cluster().rows('SELECT min(id) FROM t')).toEqual([['4']]);
  });

  it('commits a batch at its first attempt among small writes', async () => {
    const batch = await begun(1, 'UPDATE t SET n = n + 100');
    const small = (await connect(2)).query(increment(7));
    await blocked(2, increment(7));
    await batch.query('COMMIT');
    await small;
    expect(await value(7)).toBe('101');
  });

  it('ends one transaction of a deadlock between nodes with 40P01', async () => {
    const clients = [await begun(1, increment(1)), await begun(2, increment(2))];
    const ends = clients.map((client, i) => endOf(client.query(`${increment(2 - i)}; COMMIT`)));
    await expectOneVictim(ends);
    expect([await value(1), await value(2)]).toEqual(['1', '1']);
  });

  it('keeps the lease on a node until its server has ended a deadlock', async () => {
    const asSuperuser = Object.assign(new URL(cluster().cluster.node(1).uri), { username: 'postgres' }).href;
    const clients = [await connect(1, asSuperuser), await connect(1, asSuperuser)];
    for (const [i, client] of clients.entries())
      await client.query(`BEGIN; SET LOCAL deadlock_timeout = '2s'; ${increment(1 + i)}`);
    const ends = clients.map((client, i) => endOf(client.query(`${increment(2 - i)}; COMMIT`)));
    await Promise.all([2, 3].map((node) => begun(node, increment(1), increment(2), 'COMMIT')));
    await expectOneVictim(ends);
    expect([await value(1), await value(2)]).toEqual(['3', '3']);
  });

  it.each([
    ['NOWAIT', 'SELECT 1', 'SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT', '55P03'],
    ['lock_timeout', 'SET LOCAL lock_timeout = 150', increment(1), '55P03'],
    ['statement_timeout', 'SET LOCAL statement_timeout = 700', increment(1), '57014'],
  ])('ends a wait by %s', async (_name, setting, statement, sqlstate) => {
    const first = await begun(1, increment(1));
    expect(await endOf((await begun(2, setting)).query(statement))).toBe(sqlstate);
    await first.query('COMMIT');
  });

  it('shows the lease holder and a long transaction', async () => {
    const first = await begun(1, increment(1));
    await begun(2, 'UPDATE t SET n = 1 WHERE id + 0 = 2', 'COMMIT');
    const { rows } = await first.query('SELECT holder, state, pid = pg_backend_pid() AS is_own FROM multimaster.lease');
    expect(rows).toEqual([{ holder: expect.any(Number) as number, state: 'revoked', is_own: true }]);
  });

  it('lets a session choose to fail instead of waiting', async () => {
    const off = 'SET LOCAL multimaster.write_lease = off';
    const [first, second] = [await begun(1, off, increment(1)), await begun(2, off, increment(1))];
    expect([await endOf(first.query('COMMIT')), await endOf(second.query('COMMIT'))]).toEqual(['ok', '40001']);
    expect(await endOf(first.query('SET multimaster.write_lease = maybe'))).toBe('22023');
  });

  it('makes a migration wait for a reader on another node, and lets other tables be written', async () => {
    const reader = await begun(
      2,
      'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY',
      'SELECT count(*) FROM t',
    );
    const migration = endOf((await connect(1)).query('ALTER TABLE t ADD added int'));
    await awaitsTable(1);
    await begun(3, 'CREATE TABLE other AS SELECT 1', 'DROP TABLE other', 'COMMIT');
    expect((await reader.query('SELECT * FROM t LIMIT 1')).fields).toHaveLength(2);
    await reader.query('COMMIT');
    expect(await migration).toBe('ok');
  });

  it("ends a migration's wait by lock_timeout, or when the client cancels", async () => {
    const reader = await begun(2, 'SELECT count(*) FROM t');
    const client = await connect(1);
    await client.query('SET lock_timeout = 300');
    expect(await endOf(client.query('ALTER TABLE t ADD added int'))).toBe('55P03');
    await client.query('RESET lock_timeout');
    const query = new pg.Query('TRUNCATE t');
    const ended = new Promise((resolve) => query.on('error', resolve));
    client.query(query);
    await awaitsTable(1);
    const canceller = new pg.Client({ connectionString: cluster().cluster.node(1).uri });
    (canceller as unknown as { cancel(client: pg.Client, query: pg.Query): void }).cancel(client, query);
    expect(await ended).toMatchObject({ code: '57014' });
    await reader.query('COMMIT');
    expect(await cluster().rows('SELECT count(*) FROM t')).toEqual([[String(ROWS)]]);
  });

  it('shows each acknowledged commit on another node', async () => {
    const [writer, reader] = [await connect(1), await connect(2)];
    for (let n = 1; n <= 60; n++) {
      await writer.query(increment(1));
      expect((await reader.query('SELECT n FROM t WHERE id = 1')).rows).toEqual([{ n }]);
    }
  });
}
