import type pg from 'pg';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { startCluster, type TestCluster } from '../../support/cluster.ts';
import { connect, countCosts, logStatements, makeMainWriter, NODES, SCHEMA } from '../../support/costs.ts';

let cluster: TestCluster;
let clients: pg.Client[];

beforeAll(async () => {
  const settings = { election: { follow_writer: '200ms' } };
  const env = { PGMM_WAL_AUDIT: 'auto' };
  const tracking = ['track = all', 'track_planning = on'].map((setting) => `pg_stat_statements.${setting}`);
  const counting = ['shared_preload_libraries = pg_stat_statements', ...tracking];
  const serverSettings = ['autovacuum = off', ...counting];
  cluster = await (await startCluster({ relays: false, settings, env, serverSettings })).ready();
  clients = await Promise.all(NODES.map((node) => connect(cluster.node(node).uri)));
  await clients[0].query(SCHEMA);
});

afterAll(async () => {
  await Promise.all(clients.map((client) => client.end()));
  await cluster.stop();
});

it('moves the leadership and the lease to each node that writes, without an error in any session', async () => {
  const state = { isOver: false };
  const others = NODES.map(async (node) => {
    const client = await connect(cluster.node(node).uri);
    onTestFinished(() => client.end());
    await client.query(`SET multimaster.read_level = strict; SELECT pg_advisory_lock(${100 + node})`);
    while (!state.isOver) await client.query('SELECT pg_advisory_xact_lock_shared(100)');
  });
  const moves = async () => {
    for (const node of [2, 3, 1]) await makeMainWriter(cluster, node, clients[node - 1]);
  };
  await Promise.all([...others, moves().finally(() => (state.isOver = true))]);
  expect(NODES.filter((node) => cluster.log(node, 'proxy').includes('has most commits'))).toEqual(
    expect.arrayContaining([2, 3]),
  );
});

it('takes an advisory lock again that the same request has released with its commit', async () => {
  const lock = 'BEGIN; SELECT pg_advisory_xact_lock(7)';
  await clients[0].query(`${lock}; UPDATE cart SET n = 1`);
  await clients[0].query(`COMMIT; ${lock}`);
  const { rows } = await clients[1].query('SELECT pg_try_advisory_xact_lock(7) AS free');
  await clients[0].query('ROLLBACK');
  expect(rows).toEqual([{ free: false }]);
});

it('releases an advisory lock without waiting for the end of its COMMIT', async () => {
  const server = await connect(cluster.node(3).postgresUri);
  onTestFinished(() => server.end());
  const committer = `SELECT pid FROM pg_stat_activity WHERE application_name = 'pgmm committer' AND datname = $1`;
  const [{ pid }] = (await server.query<{ pid: number }>(committer, [cluster.database])).rows;
  await clients[0].query('BEGIN; SELECT pg_advisory_xact_lock(8); UPDATE cart SET n = 8');
  process.kill(pid, 'SIGSTOP');
  const committed = clients[0].query('COMMIT').then(() => 'committed');
  const read = async () => {
    await clients[1].query('SELECT pg_advisory_xact_lock(8)');
    return (await clients[1].query<object>('SELECT DISTINCT n FROM cart')).rows;
  };
  expect(await Promise.race([committed, read()]).finally(() => process.kill(pid, 'SIGCONT'))).toEqual([{ n: 8 }]);
  await committed;
});

// A change that raises a count needs a reason. docs/internals/benchmarks.md has the same table.
it.each([
  ['read', 0, 1, 0],
  ['update', 6, 8, 10],
  ['insert', 6, 8, 13],
  ['block', 6, 8, 10],
  ['checkout', 6, 13, 22],
  ['advisory', 6, 10, 10],
  ['add-column', 18, 25, 23],
] as const)(
  '%s costs %i messages, %i statements on its origin and %i on a peer',
  async (name, messages, origin, peer) => {
    await logStatements(cluster);
    await makeMainWriter(cluster, 1, clients[0]);
    await expect.poll(() => countCosts(cluster, clients[0], name)).toEqual({ messages, origin, peer });
  },
);

// These counts are of the statements inside the proxy's functions, and of their plans. Some of those that name pg_locks
// read it only under a condition.
it.each<[string, (n: number) => string, number, number, number]>([
  ['CREATE TABLE with a serial key', (n) => `CREATE TABLE t${n} (id bigserial PRIMARY KEY, v text)`, 272, 16, 8],
  ['CREATE INDEX', () => 'CREATE INDEX ON cart (n)', 110, 9, 2],
  ['ADD COLUMN', (n) => `ALTER TABLE account ADD c${n} int`, 144, 8, 3],
  ['COMMENT', (n) => `COMMENT ON TABLE cart IS '${n}'`, 85, 8, 1],
  ['a skipped CREATE TABLE', () => 'CREATE TABLE IF NOT EXISTS cart ()', 60, 2, 0],
])(
  '%s in a migration costs a fixed number of nested statements',
  async (_name, statement, nested, namingLocks, plans) => {
    const server = await connect(cluster.node(1).postgresUri.replace(/\w+$/, 'template1'));
    onTestFinished(() => server.end());
    await server.query('CREATE EXTENSION IF NOT EXISTS pg_stat_statements');
    let runs = 0;
    const count = async () => {
      await server.query('SELECT pg_stat_statements_reset()');
      await clients[0].query(statement(runs++));
      const sums = `SELECT sum(calls)::int AS nested, sum(plans)::int AS plans,
        sum(calls) FILTER (WHERE query ~ 'pg_locks')::int AS "namingLocks" FROM pg_stat_statements WHERE NOT toplevel`;
      return (await server.query<object>(sums)).rows[0];
    };
    await expect.poll(count).toEqual({ nested, namingLocks, plans });
  },
);
