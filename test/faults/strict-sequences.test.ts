import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { duringUpgrade } from '../support/held-version.ts';
import { endOf } from '../support/lease-cases.ts';
import { sessionOn } from '../support/other-sessions.ts';
import { queryOnce } from '../support/query-once.ts';
import { waitFor } from '../support/wait-for.ts';
import { checkPostgres } from '../../src/cli/check.ts';
import { loadConfig } from '../../src/config/load.ts';

const NODES = [1, 2, 3];
const STRICT = ['postgres.public.strict', 'whole', 'postgres.public.mistyped'];
const PATIENCE = { timeoutMs: 120_000 };
const insert = (sequence: string) => `INSERT INTO t VALUES ('${sequence}', nextval('${sequence}')) RETURNING id`;

let cluster: TestCluster;
const on = (node: number) => sessionOn(cluster.node(node));
const take = async (node: number, sequence = 'strict'): Promise<number> =>
  (await queryOnce<{ id: number }>(cluster.node(node).uri, insert(sequence)))[0].id;

const allAcceptWrites = () =>
  expect
    .poll(() => Promise.all(NODES.map((node) => queryOnce(cluster.node(node).uri, 'DELETE FROM t WHERE false'))), {
      timeout: PATIENCE.timeoutMs,
      interval: 300,
    })
    .toEqual([[], [], []]);

beforeAll(async () => {
  const settings = {
    sequences: { strict: STRICT },
    session: { stored_transaction_ids: 'warn' },
  };
  cluster = await (
    await startCluster({ relays: false, asSuperuser: true, settings, ...(await duringUpgrade()) })
  ).ready();
  await queryOnce(
    cluster.node(1).uri,
    'CREATE TABLE t (name text, id int); CREATE SEQUENCE strict; CREATE SEQUENCE loose',
  );
});
afterAll(() => cluster.stop());

/** Takes values on all nodes until `work` has ended. Half of the clients keep their transactions open for a while. */
async function underLoad(sequence: string, work: (advance: (count: number) => Promise<unknown>) => Promise<unknown>) {
  const found = { committed: [] as number[], inversions: [] as number[], errors: [] as string[] };
  const state = { isOver: false, highest: 0 };
  async function write(client: pg.Client, statements: number): Promise<void> {
    await client.connect();
    while (!state.isOver) {
      const taken = [];
      await client.query('BEGIN');
      while (taken.length < statements) {
        const { highest } = state;
        const [{ id }] = (await client.query<{ id: number }>(insert(sequence))).rows;
        taken.push({ id, highest });
        if (statements > 1 || sequence === 'loose') await client.query('SELECT pg_sleep(0.4)');
      }
      await client.query('COMMIT');
      for (const { id, highest } of taken) {
        found.committed.push(id);
        if (id <= highest) found.inversions.push(id);
        state.highest = Math.max(state.highest, id);
      }
    }
  }
  const writers = [...NODES, ...NODES].map(async (node, at) => {
    const attempt = async (): Promise<boolean> => {
      const client = new pg.Client(cluster.node(node).uri).on('error', ({ message }) => found.errors.push(message));
      await write(client, at < NODES.length ? 1 : 4).catch((error: unknown) => found.errors.push(String(error)));
      await client.end();
      return state.isOver;
    };
    await waitFor('the load ends', attempt, { timeoutMs: 400_000, everyMs: 300 });
  });
  await work((count) => {
    const goal = found.committed.length + count;
    return waitFor('values are taken', () => found.committed.length >= goal, {
      ...PATIENCE,
      describe: () => found.errors,
    });
  }).finally(() => (state.isOver = true));
  await Promise.all(writers);
  expect(await queryOnce(cluster.node(1).uri, 'SELECT id FROM t GROUP BY name, id HAVING count(*) > 1')).toEqual([]);
  return found;
}

describe('strict order beside the last release', () => {
  it('counts without a gap at any rate, beside open transactions', async () => {
    const { committed, inversions, errors } = await underLoad('strict', (advance) => advance(250));
    expect([inversions, errors, Math.max(...committed)]).toEqual([[], [], committed.length]);
  });

  it.each([
    ['READ COMMITTED', '55000'],
    ['REPEATABLE READ', '40001'],
  ])('fails a value that was not foreseen under %s', async (level, code) => {
    const before = await take(1);
    const hidden = `BEGIN ISOLATION LEVEL ${level}; SELECT nextval('str' || 'ict'); COMMIT`;
    expect(await endOf((await on(2)).rows(hidden))).toBe(code);
    const later = [await take(2), await take(3), await take(1)];
    expect([later[0] > before, later[1] - later[0], later[2] - later[0]]).toEqual([true, 1, 2]);
  });

  it("continues after a rolled-back transaction has run into another node's block", async () => {
    const before = await take(1);
    for (const node of [2, 3])
      await (
        await on(node)
      ).rows(`BEGIN; SELECT max(nextval('str' || 'ict')) FROM generate_series(1, 150000); ROLLBACK`);
    const later = [before, await take(2), await take(3), await take(1)];
    expect(later).toEqual([...new Set(later)].sort((a, b) => a - b));
  });

  it('obeys lock_timeout while a statement runs on another node', async () => {
    const [running, waiting] = [await on(1), await on(2)];
    const { end } = await running.sleep(`SELECT pg_sleep(100), nextval('strict')`);
    await waiting.rows(`SET lock_timeout = '300ms'`);
    await expect(waiting.rows(insert('strict'))).rejects.toThrow('lock timeout');
    await running.cancelVia(cluster.node(1));
    expect(await end).toBe('57014');
  });

  it('takes the sequence from a statement that runs for long', async () => {
    const [running, before] = [await on(1), await take(1)];
    const { end } = await running.sleep(`SELECT pg_sleep(100), nextval('strict')`);
    expect(await take(2)).toBeGreaterThan(before);
    await running.cancelVia(cluster.node(1));
    expect(await end).toBe('57014');
  });

  it('does not wait for a role without the privilege', async () => {
    const waiting = await on(2);
    await waiting.rows(`CREATE ROLE ann LOGIN; SET lock_timeout = '4s'`);
    const [running, before] = [await sessionOn(cluster.node(1), 'ann'), await take(1)];
    const { end } = await running.sleep(`SELECT pg_sleep(100), nextval('strict')`);
    expect(await waiting.rows(insert('strict')).catch(String)).toEqual([[before + 1]]);
    await running.cancelVia(cluster.node(1));
    expect(await end).toBe('57014');
  });

  it('applies to a whole database, and check names an entry that matches nothing', async () => {
    await (await on(1)).rows('CREATE DATABASE whole');
    const [first, second] = await Promise.all([1, 2].map((id) => sessionOn(cluster.node(id), 'postgres', 'whole')));
    await first.rows('CREATE SEQUENCE any_name');
    await first.rows(`SELECT nextval('any_name')`);
    expect(await endOf(second.rows(`BEGIN; SELECT nextval('any_' || 'name'); COMMIT`))).toBe('55000');
    const config = loadConfig(`${cluster.dir}/node1/pgmm.yaml`);
    const results = await checkPostgres({ ...config, sequences: { ...config.sequences, strict: STRICT } });
    expect(results.at(-1)?.found).toBe('no database or sequence is named postgres.public.mistyped');
  });

  it('continues above the block of a node that is down, which last_value covers', async () => {
    const last = await take(3);
    await cluster.dev('kill', '3', 'both');
    const reader = await on(1);
    const [[bound]] = await reader.rows('SELECT last_value::int FROM strict');
    expect(bound).toBeGreaterThanOrEqual(last);
    expect(reader.notices).toEqual(['could not read the positions of sequences on node 3']);
    const next = await take(1);
    expect([next > last, await take(2)]).toEqual([true, next + 1]);
    await cluster.dev('start', '3', 'both');
    await allAcceptWrites();
    expect(await take(3)).toBe(next + 2);
  });
});

it.each(['strict', 'loose'])('the values of a %s sequence stay unique through crashes', async (sequence) => {
  const { inversions, committed } = await underLoad(sequence, async (advance) => {
    for (const [node, what] of [
      ['1', 'proxy'],
      ['2', 'both'],
      ['3', 'postgres'],
    ]) {
      await advance(20);
      await cluster.dev('kill', node, what);
      await advance(10);
      await cluster.dev('start', node, what);
      await allAcceptWrites();
    }
    await advance(20);
  });
  const repeated = committed.filter((id, at) => committed.indexOf(id) !== at);
  expect(sequence === 'strict' ? [...repeated, ...inversions] : repeated).toEqual([]);
});

it('a comparison of stored transaction IDs gets one warning if the setting says so', async () => {
  const session = await on(1);
  const sql = 'SELECT FROM t WHERE id < txid_snapshot_xmin(txid_current_snapshot()) LIMIT $1';
  for (const limit of [1, 2]) await session.rows(sql, limit);
  expect(session.notices).toEqual(['the transaction IDs or snapshots of table "t" are valid on only one node']);
});
