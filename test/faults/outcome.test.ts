import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster } from '../support/cluster.ts';
import type { TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

describe('the outcome of a transaction', () => {
  let cluster: TestCluster;
  const clients: pg.Client[] = [];

  beforeAll(async () => {
    cluster = await (await startCluster({ defaultTimers: true, withoutLease: true })).ready();
    for (const node of [1, 2, 3]) clients.push(await connect(node));
    await clients[0].query('CREATE TABLE t (id int PRIMARY KEY)');
  });
  afterAll(async () => {
    for (const client of clients) await client.end().catch(() => undefined);
    await cluster.stop();
  });

  async function connect(node: number): Promise<pg.Client> {
    return await openClient(cluster.node(node).uri, { mayBeLost: true });
  }

  /** Asks every node for the outcome, passing the gid both as a literal and as a parameter. */
  async function outcomes(gid: string): Promise<string[]> {
    const all: string[] = [];
    for (const client of clients) {
      const text = await client.query<{ outcome: string }>(`SELECT multimaster.outcome('${gid}')`);
      const bound = await client.query<{ outcome: string }>('SELECT multimaster.outcome($1)', [gid]);
      const named = { name: 'ask', text: 'SELECT multimaster.outcome($1) AS outcome', values: [gid] };
      all.push(
        text.rows[0].outcome,
        bound.rows[0].outcome,
        (await client.query<{ outcome: string }>(named)).rows[0].outcome,
      );
    }
    return [...new Set(all)];
  }

  async function begin(client: pg.Client, id: number): Promise<string> {
    await client.query('BEGIN');
    await client.query('INSERT INTO t VALUES ($1)', [id]);
    const { rows } = await client.query<{ gid: string }>('SELECT multimaster.current_gid() AS gid');
    return rows[0].gid;
  }

  const code = (error: unknown) => (error as pg.DatabaseError).code;

  it('is reported by every node, before, during and after the commit', async () => {
    const client = await connect(2);
    const gid = await begin(client, 1);
    expect(gid).toMatch(/^pgmm:dev:2:/);
    expect(await outcomes(gid)).toEqual(['in progress']);
    await client.query('COMMIT');
    expect(await outcomes(gid)).toEqual(['committed']);
    const other = await begin(client, 2);
    expect(other).not.toBe(gid);
    await client.query('ROLLBACK');
    expect(await outcomes(other)).toEqual(['aborted']);
    const lost = await begin(client, 3);
    await clients[0].query('INSERT INTO t VALUES (3)');
    await expect(client.query('COMMIT')).rejects.toMatchObject({ code: '40001' });
    expect(await outcomes(lost)).toEqual(['aborted']);
    expect((await client.query('SELECT multimaster.current_gid() AS gid')).rows).toEqual([{ gid: null }]);
    await client.end();
  });

  it('is accompanied by views of nodes, conflicts and events', async () => {
    const ask = async (sql: string) => (await clients[1].query<Record<string, unknown>>(sql)).rows;
    const nodes = [1, 2, 3].map((id) => ({ id, state: 'member', reachable: true }));
    expect(await ask('SELECT id, state, reachable FROM multimaster.nodes ORDER BY id')).toEqual(nodes);
    expect(await ask('SELECT count(*)::int AS leaders FROM multimaster.nodes WHERE leads')).toEqual([{ leaders: 1 }]);
    // An earlier test caused this conflict.
    expect(await ask('SELECT "table", count::int FROM multimaster.conflicts')).toEqual([
      { table: expect.stringMatching(/\bt$/) as string, count: 1 },
    ]);
    expect(await ask(`SELECT DISTINCT kind FROM multimaster.events WHERE kind = 'admitted'`)).toHaveLength(1);
    expect(await ask(`SELECT value, change FROM multimaster.settings WHERE name = 'heartbeat.timeout'`)).toEqual([
      { value: '2000', change: 'restart' },
    ]);
  });

  it('counts one conflict for a transaction that is slow to abort', async () => {
    await clients[0].query('CREATE TABLE slow (id int PRIMARY KEY)');
    const client = await connect(2);
    await client.query('BEGIN');
    await client.query('INSERT INTO slow VALUES (1)');
    const lost = client
      .query(
        `DO $$BEGIN FOR i IN 1..3 LOOP BEGIN PERFORM pg_sleep(60); EXCEPTION WHEN query_canceled THEN END; END LOOP; END$$`,
      )
      .then(() => client.query('COMMIT'))
      .catch(code);
    const sleepers = `SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'`;
    await waitFor('the statement to run', async () => (await clients[1].query(sleepers)).rowCount === 1);
    await clients[0].query('INSERT INTO slow VALUES (1)');
    expect(await lost).toBe('40001');
    const counted = await clients[1].query(`SELECT count::int FROM multimaster.conflicts WHERE "table" LIKE '%slow'`);
    expect(counted.rows).toEqual([{ count: 1 }]);
    await client.end();
  });

  it("is refused for an invalid gid, another cluster's gid, or a direct connection", async () => {
    await expect(clients[0].query(`SELECT multimaster.outcome('pgmm:other:1:2:3:4')`)).rejects.toMatchObject({
      code: '22023',
    });
    await expect(clients[0].query(`SELECT multimaster.outcome('nonsense')`)).rejects.toMatchObject({ code: '22023' });
    const direct = await openClient(cluster.node(1).postgresUri);
    await expect(direct.query(`SELECT multimaster.outcome('pgmm:dev:1:2:3:4')`)).rejects.toMatchObject({
      code: '55000',
    });
    await direct.end();
  });

  it('can be queried after a client got an unknown outcome', async () => {
    const client = await connect(3);
    const gid = await begin(client, 10);
    await cluster.dev('partition', '3', '1,2');
    // The COMMIT stays undecided for now, because node 3 cannot reach a majority.
    const answer = client.query('COMMIT').then(() => undefined, code);
    // A node in the minority must refuse to report an outcome.
    await waitFor('node 3 notices', async () => !(await isReady(cluster, 3)));
    await expect(clients[2].query(`SELECT multimaster.outcome('${gid}')`)).rejects.toMatchObject({ code: '57P03' });
    const doubts = await clients[2].query<Record<string, unknown>>(
      `SELECT gid, origin, database, state, age > '0' AND age < '10min' AS plausible, waits_for FROM multimaster.transactions`,
    );
    expect(doubts.rows).toContainEqual({
      gid,
      origin: 3,
      database: 'postgres',
      state: 'voting',
      plausible: true,
      waits_for: 'the votes of nodes 1, 2',
    });
    // Once node 3 is excluded, the other nodes know that its transaction can never commit.
    const others = () => clients[0].query<{ outcome: string }>(`SELECT multimaster.outcome('${gid}')`);
    await waitFor('the others know', async () => (await others()).rows[0].outcome === 'aborted', { timeoutMs: 60_000 });
    await cluster.dev('heal');
    // Test with a write, because node 3 may report that it is a member until it reads its exclusion in the log.
    const writes = async () =>
      await connect(3).then((one) => one.query('INSERT INTO t VALUES (11)').finally(() => one.end()));
    await waitFor('node 3 is back', writes, { timeoutMs: 60_000 });
    expect(await answer).toBe('40001');
    expect(await outcomes(gid)).toEqual(['aborted']);
    await client.end();
  });

  it('survives a restart of the node and its proxy', async () => {
    const client = await connect(3);
    const gid = await begin(client, 20);
    await client.query('COMMIT');
    await cluster.dev('kill', '3', 'both');
    await waitFor('the others go on', () => isReady(cluster, 1));
    const { rows } = await clients[0].query<{ outcome: string }>(`SELECT multimaster.outcome('${gid}')`);
    expect(rows[0].outcome).toBe('committed');
    await cluster.dev('start', '3', 'both');
    await waitFor('node 3 is back', () => isReady(cluster, 3), { timeoutMs: 60_000 });
    clients[2] = await connect(3);
    expect(await outcomes(gid)).toEqual(['committed']);
  });
});
