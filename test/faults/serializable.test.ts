import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { extended } from '../postgres/session/session-raw.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 90_000 };
const SUM = 'SELECT sum(balance)::int AS sum FROM accounts';

describe('SERIALIZABLE', () => {
  let cluster: TestCluster;
  const open: pg.Client[] = [];

  beforeAll(async () => {
    cluster = await (await startCluster({ asSuperuser: true, relays: false })).ready();
    const client = await connect(1);
    await client.query(
      'CREATE TABLE notes (id int PRIMARY KEY); CREATE TABLE accounts (id int PRIMARY KEY, balance int); INSERT INTO accounts VALUES (1, 50), (2, 50)',
    );
  });
  afterAll(async () => {
    for (const client of open) await client.end();
    await cluster.stop();
  });

  async function connect(node: number, parameters = ''): Promise<pg.Client> {
    const client = await openClient(cluster.node(node).uri + parameters, { mayBeLost: true });
    open.push(client);
    return client;
  }

  /**
   * Attempts write skew: two transactions each withdraw the combined balance from a different account. If both commit,
   * the sum becomes negative.
   */
  async function skew(node: number): Promise<(string | undefined)[]> {
    const clients = [await connect(node), await connect(node)];
    for (const client of clients) {
      await client.query('BEGIN ISOLATION LEVEL SERIALIZABLE');
      await client.query(SUM);
    }
    const ends: (string | undefined)[] = [];
    for (const [i, client] of clients.entries()) {
      const end = client
        .query('UPDATE accounts SET balance = balance - 100 WHERE id = $1', [i + 1])
        .then(() => client.query('COMMIT'));
      ends.push(
        await end.then(
          () => undefined,
          (error: unknown) => (error as pg.DatabaseError).code,
        ),
      );
      await client.query('ROLLBACK');
    }
    return ends;
  }

  /** Returns the members according to the node `asked`. */
  async function members(asked: number): Promise<number[]> {
    const status = await fetch(new URL('/status', cluster.node(asked).metrics));
    const { nodes } = (await status.json()) as ClusterStatus;
    return nodes.filter(({ state }) => state === 'member').map(({ id }) => id);
  }

  const balances = async (balance: number) =>
    (await connect(1)).query(`SET synchronous_commit = remote_apply; UPDATE accounts SET balance = ${balance}`);

  it('commits only one of two transactions that have no serial order, on each node', async () => {
    for (const node of [1, 2, 3, 1]) {
      await balances(50);
      expect(await skew(node)).toEqual([undefined, '40001']);
      const { rows } = await (await connect(node)).query(SUM);
      expect(rows).toEqual([{ sum: 0 }]);
    }
  });

  it('refuses write skew on an imported snapshot, but allows reads and REPEATABLE READ', async () => {
    const BEGIN = 'BEGIN ISOLATION LEVEL SERIALIZABLE';
    const withdraw = (id: number) => `${SUM}; UPDATE accounts SET balance = balance - 100 WHERE id = ${id}; COMMIT`;
    await balances(50);
    const [exporter, importer, other] = [await connect(1), await connect(1), await connect(2)];
    await exporter.query(BEGIN);
    const { rows } = await exporter.query<{ id: string }>('SELECT pg_export_snapshot() AS id');
    const IMPORT = `SET TRANSACTION SNAPSHOT '${rows[0].id}'`;
    await other.query(`${BEGIN}; ${withdraw(2)}`);
    for (const before of [
      [BEGIN, IMPORT],
      [BEGIN, extended(IMPORT)],
      [BEGIN, `SET LOCAL work_mem = '1MB'; ${IMPORT}; ${SUM}`],
      [`${BEGIN}; ${IMPORT}`],
      ['BEGIN', `COMMIT; ${BEGIN}; ${IMPORT}`],
    ]) {
      for (const sql of before) await importer.query(sql);
      await expect(importer.query(withdraw(1)), JSON.stringify(before)).rejects.toMatchObject({ code: '0A000' });
    }
    await importer.query(`${BEGIN}; ${IMPORT}; ${SUM}; COMMIT`);
    for (const sql of ['BEGIN ISOLATION LEVEL REPEATABLE READ', IMPORT, withdraw(1)]) await importer.query(sql);
    await exporter.query('ROLLBACK');
    expect((await importer.query(SUM)).rows).toEqual([{ sum: -100 }]);
  });

  it("moves the lease to a session's node, however the session sets the isolation level", async () => {
    const SET = 'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE';
    await (
      await connect(1)
    ).query(`SET synchronous_commit = remote_apply; CREATE ROLE careful SUPERUSER LOGIN;
      ALTER ROLE careful SET default_transaction_isolation = serializable`);
    const ways: (readonly [address: string, ...before: (string | { text: string })[]])[] = [
      ['', 'BEGIN', SET],
      ['', 'BEGIN', extended(`${SET}, READ WRITE`)],
      ['', `BEGIN; SET LOCAL transaction_isolation = 'serializable'`],
      ['', 'SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE', 'BEGIN'],
      ['', extended('SET default_transaction_isolation = serializable'), 'BEGIN'],
      ['?options=-c%20default_transaction_isolation%3Dserializable', 'BEGIN'],
      ['?user=careful', 'BEGIN'],
    ];
    for (const [i, [address, ...before]] of ways.entries()) {
      const client = await connect(2 + (i % 2), address);
      for (const sql of before) await client.query(sql);
      const { rows } = await client.query('SHOW transaction_isolation');
      await client.query('UPDATE accounts SET balance = balance + 1');
      const end = await client.query('COMMIT').then(({ command }) => command, String);
      expect([address, before, rows, end]).toEqual([
        address,
        before,
        [{ transaction_isolation: 'serializable' }],
        'COMMIT',
      ]);
    }
  });

  it("fails a transaction whose snapshot predates its node's lease, whatever it sets later", async () => {
    await balances(50);
    const [early, other, later] = [await connect(1), await connect(2), await connect(1)];
    await early.query(`BEGIN ISOLATION LEVEL SERIALIZABLE; ${SUM}`);
    await other.query(
      `BEGIN ISOLATION LEVEL SERIALIZABLE; ${SUM}; UPDATE accounts SET balance = -50 WHERE id = 2; COMMIT`,
    );
    await later.query('BEGIN ISOLATION LEVEL SERIALIZABLE; ROLLBACK');
    await early.query('SET TRANSACTION ISOLATION LEVEL SERIALIZABLE');
    await expect(early.query('UPDATE accounts SET balance = -50 WHERE id = 1; COMMIT')).rejects.toMatchObject({
      code: '40001',
    });
  });

  it('never commits two overlapping transactions of different nodes', async () => {
    await balances(50);
    const clients = [await connect(1), await connect(2), await connect(3)];
    const ends: (string | undefined)[] = [];
    for (const client of clients) {
      await client.query('BEGIN ISOLATION LEVEL SERIALIZABLE');
      expect((await client.query(SUM)).rows).toEqual([{ sum: 100 }]);
    }
    for (const [i, client] of clients.entries()) {
      const end = client
        .query('UPDATE accounts SET balance = balance - 100 WHERE id = $1', [1 + (i % 2)])
        .then(() => client.query('COMMIT'));
      ends.push(
        await end.then(
          () => undefined,
          (error: unknown) => (error as pg.DatabaseError).code,
        ),
      );
    }
    // Only the last transaction commits, because the write lease moved to its node when it began.
    expect(ends).toEqual(['40001', '40001', undefined]);
  });

  it('retries single statements on all nodes until they commit', async () => {
    await balances(0);
    const add = async (node: number) => {
      const client = await connect(node);
      await client.query('SET default_transaction_isolation = serializable');
      for (let i = 0; i < 20; i++) await client.query('UPDATE accounts SET balance = balance + 1 WHERE id = 1');
    };
    await Promise.all([1, 2, 3].map(add));
    const { rows } = await (await connect(2)).query('SELECT balance FROM accounts WHERE id = 1');
    expect(rows).toEqual([{ balance: 60 }]);
  });

  it('continues on another node when the lease holder dies', async () => {
    const notes = async (node: number, id: number) =>
      (await connect(node)).query(`BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO notes VALUES (${id}); COMMIT`);
    await notes(3, 1);
    await cluster.dev('kill', '3');
    const isWithout = async () => !(await members(1)).concat(await members(2)).includes(3);
    await waitFor('the others go on without it', isWithout, PATIENCE);
    await notes(2, 2);
    await notes(1, 3);
    await cluster.dev('start', '3');
    await waitFor('node 3 takes writes', () => isReady(cluster, 3), PATIENCE);
    await notes(3, 4);
    expect((await (await connect(3)).query('SELECT id FROM notes ORDER BY id')).rows).toHaveLength(4);
  });
});
