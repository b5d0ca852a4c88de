import pg from 'pg';
import { describe, expect, it } from 'vitest';
import { cleanUpLater } from '../support/cleanup.ts';
import { startCluster, type ClusterOptions, type TestCluster } from '../support/cluster.ts';
import { duringUpgrade, finishUpgrade } from '../support/held-version.ts';
import { queryOnce } from '../support/query-once.ts';
import { waitFor } from '../support/wait-for.ts';

const NODES = [1, 2, 3];
const PATIENCE = { timeoutMs: 120_000, everyMs: 200 };
const INSERT = 'INSERT INTO t DEFAULT VALUES RETURNING id';

async function start(options: ClusterOptions = {}) {
  const cluster = await startCluster({ relays: false, asSuperuser: true, ...options });
  cleanUpLater(() => cluster.stop());
  await cluster.ready();
  // Without a key, a repeated value would commit.
  await queryOnce(cluster.node(1).uri, 'CREATE TABLE t (id serial)');
  const take = async (node: number): Promise<number> =>
    (await queryOnce<{ id: number }>(cluster.node(node).uri, INSERT))[0].id;
  const writes = (node: number): Promise<boolean> =>
    queryOnce(cluster.node(node).uri, 'DELETE FROM t WHERE false').then(
      () => true,
      () => false,
    );
  const acceptWrites = (nodes = NODES) =>
    waitFor('the nodes accept writes', async () => (await Promise.all(nodes.map(writes))).every(Boolean), PATIENCE);
  return { cluster, take, acceptWrites };
}

/** Inserts on all nodes until `work` has ended. Returns the acknowledged ids that lie below an earlier one. */
async function underLoad(cluster: TestCluster, work: (advance: (count: number) => Promise<unknown>) => Promise<void>) {
  const state = { isOver: false, highest: 0, committed: 0, lower: [] as number[], errors: new Set<string>() };
  const writers = [...NODES, ...NODES].map((node, at) => {
    const attempt = async (): Promise<boolean> => {
      const client = new pg.Client(cluster.node(node).uri).on('error', ({ message }) => state.errors.add(message));
      try {
        for (await client.connect(); !state.isOver; state.committed += 1) {
          const { highest } = state;
          const results = await client.query<{ id: number }>(at < NODES.length ? INSERT : `BEGIN; ${INSERT}; COMMIT`);
          const [{ id }] = [results].flat().flatMap(({ rows }) => rows);
          if (id <= highest) state.lower.push(id);
          state.highest = Math.max(state.highest, id);
        }
      } catch (error) {
        state.errors.add(String(error));
      }
      await client.end();
      return state.isOver;
    };
    return waitFor('the load ends', attempt, { timeoutMs: 400_000, everyMs: 100 });
  });
  await work((count) => {
    const goal = state.committed + count;
    return waitFor('values are taken', () => state.committed >= goal, {
      ...PATIENCE,
      describe: () => [...state.errors],
    });
  }).finally(() => (state.isOver = true));
  await Promise.all(writers);
  expect(await queryOnce(cluster.node(1).uri, 'SELECT id FROM t GROUP BY id HAVING count(*) > 1')).toEqual([]);
  return state;
}

describe('the values of a sequence', () => {
  it('skip at most 100 at a crash, and none at a restart', async () => {
    const { cluster, take, acceptWrites } = await start();
    for (let i = 0; i < 45; i++) await take(NODES[i % 3]);
    expect(await take(1)).toBe(46);
    await cluster.dev('kill', '1', 'both');
    await acceptWrites([2, 3]);
    const next = await take(2);
    expect([next > 46 && next <= 147, await take(3)]).toEqual([true, next + 1]);
    await cluster.dev('start', '1', 'both');
    await acceptWrites();
    expect(await take(1)).toBe(next + 2);
    process.kill(cluster.node(1).pids.proxy!, 'SIGTERM');
    await waitFor('the proxy ends', async () => (await cluster.status()).nodes[0].proxy === 'stopped', PATIENCE);
    await acceptWrites([2, 3]);
    expect(await take(3)).toBe(next + 3);
  });

  it('are not taken by a statement whose node is excluded while it waits for them', async () => {
    const { cluster, take } = await start({ relays: true });
    await queryOnce(cluster.node(1).uri, 'ALTER TABLE t ADD PRIMARY KEY (id)');
    const client = new pg.Client(cluster.node(3).uri).on('error', () => undefined);
    cleanUpLater(() => client.end());
    await client.connect();
    await client.query('SET multimaster.write_lease = off');
    expect(await take(1)).toBe(1);
    const { postgresUri } = cluster.node(3);
    const hasFollowed = async () => (await queryOnce(postgresUri, 'SELECT FROM t_id_seq WHERE last_value > 1')).length;
    await waitFor('node 3 follows the reservation', async () => (await hasFollowed()) === 1);
    // A slow server would not have followed it yet.
    await queryOnce(postgresUri, `SELECT setval_internal('t_id_seq', 1, false)`);
    await cluster.dev('partition', '3', '1,2');
    const code = client.query(INSERT).then(
      () => 'committed',
      (error: unknown) => (error as pg.DatabaseError).code,
    );
    await take(1);
    await cluster.dev('heal');
    expect(['committed', '40001', '57P03']).toContain(await code);
  });

  it('ascend and stay unique through crashes and stalls', async () => {
    const { cluster, acceptWrites } = await start();
    const { lower } = await underLoad(cluster, async (advance) => {
      for (const [fault, cure, node, what] of [
        ['kill', 'start', '1', 'proxy'],
        ['kill', 'start', '2', 'both'],
        ['kill', 'start', '3', 'postgres'],
        ['pause', 'resume', '1', 'proxy'],
      ]) {
        await advance(200);
        await cluster.dev(fault, node, what);
        await advance(100);
        await cluster.dev(cure, node, what);
        await acceptWrites();
      }
      await advance(200);
    });
    expect(lower).toEqual([]);
  });

  it('stay unique when the upgrade replaces their blocks under load, and then count in turn', async () => {
    const { cluster, take } = await start(await duringUpgrade());
    const blocks = async (): Promise<number> =>
      (await queryOnce(cluster.node(2).uri, 'TABLE multimaster.sequence_block')).length;
    await queryOnce(cluster.node(2).uri, 'CREATE SEQUENCE unused START 5');
    await underLoad(cluster, async (advance) => {
      await advance(500);
      expect(await blocks()).toBe(8);
      finishUpgrade(cluster);
      await waitFor('the blocks are gone', async () => (await blocks()) === 0, PATIENCE);
      await advance(200);
    });
    const [{ max }] = await queryOnce<{ max: number }>(cluster.node(1).uri, 'SELECT max(id) FROM t');
    expect([await take(3), await take(1), await take(2)]).toEqual([max + 1, max + 2, max + 3]);
    expect(await queryOnce(cluster.node(3).uri, `SELECT nextval('unused')::int`)).toEqual([{ nextval: 5 }]);
  });
});
