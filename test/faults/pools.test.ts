import pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { maintenanceCommand } from '../../src/cli/maintenance.ts';
import { askStatus } from '../../src/cli/status/ask.ts';
import { RawClient, describe as transcript, send } from '../postgres/session/session-raw.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { startHaproxy } from '../support/haproxy.ts';
import { has } from '../support/programs.ts';
import { queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient, CONNECTION_LOST } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 60_000 };
const LONG = { timeout: 200_000 };
const SESSION = { workers: 1, drain_delay: '3s', drain_timeout: '10min', readmission_timeout: '8s' };

let cluster: TestCluster;
const clients: pg.Client[] = [];

beforeAll(async () => {
  cluster = await (await startCluster({ defaultTimers: true, settings: { session: SESSION } })).ready();
  await queryOnce(
    cluster.node(1).uri,
    `CREATE TABLE t (id serial PRIMARY KEY, what text);
     CREATE TABLE counter (id int PRIMARY KEY, n int); INSERT INTO counter VALUES (1, 0);
     CREATE FUNCTION add_row() RETURNS void LANGUAGE sql AS $$ INSERT INTO t (what) VALUES ('waited') $$`,
  );
});
afterEach(() => Promise.all(clients.splice(0).map((client) => client.end())));
afterAll(() => cluster.stop());

async function connect(node: number): Promise<pg.Client> {
  // The tests check the errors of queries. This event only repeats that the connection has closed.
  const client = await openClient(cluster.node(node).uri, { mayBeLost: true });
  clients.push(client);
  return client;
}

const healthChecks = (node: number): Promise<number[]> =>
  Promise.all(
    ['/readyz', '/readyz?graceful', '/writer?graceful', '/lag?max=100&graceful'].map(
      async (path) => (await fetch(new URL(path, cluster.node(node).metrics))).status,
    ),
  );

async function maintenance(node: number, wanted: 'on' | 'off'): Promise<void> {
  // test/support/proxy-with.mjs writes the file that includes SESSION.
  const file = new PlaygroundDirectory(cluster.dir).node(node).config;
  await maintenanceCommand(() => undefined).parseAsync([wanted, '--config', file], { from: 'user' });
}

async function restartProxy(node: number, signal: NodeJS.Signals): Promise<void> {
  process.kill(cluster.node(node).pids.proxy!, signal);
  const hasStopped = async (): Promise<boolean> => (await cluster.status()).nodes[node - 1].proxy === 'stopped';
  await waitFor('the proxy stops', hasStopped, PATIENCE);
  await cluster.dev('start', String(node), 'proxy');
  await waitFor('the proxy answers', () => askStatus(cluster.node(node).metrics), PATIENCE);
}

describe.runIf(has('haproxy'))("the manual's HAProxy configuration", () => {
  let uris: string[];

  beforeAll(async () => {
    const haproxy = await startHaproxy(cluster, ['postgres', 'writer'], { 1: 1, 2: 2, 3: 3 });
    uris = haproxy.uris;
    return haproxy.stop;
  });

  it('gives pools no error while every proxy restarts', LONG, async () => {
    const load = { isOver: false, commits: 0, errors: [] as unknown[] };
    const record = (error: unknown): void => void load.errors.push(error);
    const write = async (connectionString: string): Promise<void> => {
      const pool = new pg.Pool({ connectionString, maxLifetimeSeconds: 1 });
      pool.on('error', record).on('connect', (client) => client.on('error', record));
      while (!load.isOver) {
        const client = await pool.connect();
        await client.query('BEGIN');
        await client.query('INSERT INTO t DEFAULT VALUES');
        await client.query('SELECT pg_sleep(0.05)');
        await client.query('UPDATE counter SET n = n + 1 WHERE id = 1');
        await client.query('COMMIT');
        load.commits++;
        client.release();
      }
      await pool.end();
    };
    // One transaction stays open until HAProxy has noticed the drain. The loop finds a connection to node 1.
    const open = await waitFor('HAProxy chooses node 1', async () => {
      const client = new pg.Client(uris[0]).on('error', record);
      await client.connect();
      const { rows } = await client.query<{ port: string }>('SHOW port');
      if (Number(rows[0].port) === cluster.node(1).postgresPort) return client;
      await client.end();
      return undefined;
    });
    await open.query('BEGIN; INSERT INTO t DEFAULT VALUES');
    const writers = [...uris, ...uris].map((uri) => write(uri).catch(record));
    try {
      const drained = maintenance(1, 'on');
      await untilRefusing(1);
      await open.query('COMMIT');
      await open.end();
      await drained;
      await restartProxy(1, 'SIGTERM');
      await maintenance(1, 'off');
      for (const node of [2, 3]) {
        await restartProxy(node, 'SIGTERM');
        await waitFor('the node is ready', () => isReady(cluster, node), PATIENCE);
      }
    } finally {
      load.isOver = true;
      await Promise.all(writers);
    }
    expect(load.errors).toEqual([]);
    expect((await (await connect(3)).query('SELECT n FROM counter')).rows).toEqual([{ n: load.commits }]);
  });
});

async function untilRefusing(node: number): Promise<void> {
  const isWaiting = async (): Promise<boolean> =>
    (await askStatus(cluster.node(node).metrics)).drain?.phase === 'waiting';
  await waitFor('the node refuses new clients', isWaiting, PATIENCE);
}

it('serves its sessions after SIGTERM, and stops on SIGINT', LONG, async () => {
  const client = await connect(2);
  process.kill(cluster.node(2).pids.proxy!, 'SIGTERM');
  await untilRefusing(2);
  expect(await healthChecks(2)).toEqual([503, 404, 404, 404]);
  await expect(connect(2)).rejects.toMatchObject({ code: '57P03', detail: 'Node 2 is shutting down.' });
  await client.query('INSERT INTO t DEFAULT VALUES');
  await expect(maintenance(1, 'on')).rejects.toThrow('bring node 2 back');
  await restartProxy(2, 'SIGINT');
  await waitFor('the node is ready', () => isReady(cluster, 2), PATIENCE);
});

it('refuses write skew if the lease has moved since a Parse took the snapshot', LONG, async () => {
  const other = await connect(2);
  await other.query('CREATE TABLE single (id int PRIMARY KEY)');
  const begin = 'BEGIN ISOLATION LEVEL SERIALIZABLE';
  const insert = (id: number): string => `INSERT INTO single SELECT ${id} WHERE NOT EXISTS (SELECT FROM single)`;
  const client = await RawClient.connect(Number(new URL(cluster.node(1).uri).port), { user: cluster.role });
  client.send(send.query(begin), send.parse('SELECT 1'), send.sync());
  await client.ready(2);
  await other.query(`${begin}; ${insert(2)}; COMMIT`);
  client.send(send.query(insert(1)), send.query('COMMIT'));
  const reply = transcript(await client.ready(2));
  client.send(send.terminate());
  expect((await other.query('SELECT id FROM single')).rows).toEqual([{ id: 2 }]);
  expect(reply.join()).toContain('40001');
});

it('ends the writing sessions of a node that is cut off, unless it rejoins in time', LONG, async () => {
  const writes = [
    "INSERT INTO t (what) VALUES ('waited')",
    "/* tagged */ INSERT INTO t (what) VALUES ('waited')",
    "BEGIN; INSERT INTO t (what) VALUES ('waited'); COMMIT",
    'SELECT add_row()',
    { name: 'prepared', text: 'SELECT add_row()' },
    'SELECT pg_advisory_xact_lock(1)',
  ];
  const reader = await connect(3);
  await cluster.dev('partition', '3', '1,2');
  await waitFor('node 3 refuses writes', async () => !(await isReady(cluster, 3)), PATIENCE);
  expect(await healthChecks(3)).toEqual([503, 503, 503, 503]);
  const others = ['DO $$ BEGIN PERFORM add_row(); COMMIT; END $$', "BEGIN; SELECT add_row(); PREPARE TRANSACTION 'p'"];
  await Promise.all(
    [...writes, ...others].map(async (write) => {
      const client = await connect(3);
      await expect(client.query(write)).rejects.toMatchObject({ code: '57P03', severity: 'FATAL' });
      await expect(client.query('SELECT 1')).rejects.toThrow(CONNECTION_LOST);
    }),
  );
  await expect(reader.query('TABLE counter')).rejects.toMatchObject({ code: '57P03', severity: 'ERROR' });

  const waiting = await Promise.all(writes.map(() => connect(3)));
  await Promise.all([...writes.map((write, at) => waiting[at].query(write)), cluster.dev('heal')]);
  expect((await reader.query("SELECT FROM t WHERE what = 'waited'")).rowCount).toBe(5);
});

it('ends sessions whose writes could otherwise fail with another error', LONG, async () => {
  await queryOnce(cluster.node(1).uri, 'CREATE TABLE fresh (id serial PRIMARY KEY)');
  const cases = [
    ['SET multimaster.read_level = strict; SELECT 1; BEGIN', 'SELECT n FROM counter'],
    ['BEGIN', `INSERT INTO t (what) VALUES ('${'long'.repeat(100_000)}'); SELECT 1`],
    [
      "SET default_transaction_isolation = 'repeatable read'",
      '/* tagged */ INSERT INTO fresh SELECT FROM generate_series(1, 100000)',
    ],
  ];
  const sessions = await Promise.all(cases.map(() => connect(3)));
  await Promise.all(cases.map(([first], at) => sessions[at].query(first)));
  await cluster.dev('partition', '3', '1,2');
  await waitFor('node 3 refuses writes', async () => !(await isReady(cluster, 3)), PATIENCE);
  const results = await Promise.allSettled(cases.map(([, second], at) => sessions[at].query(second)));
  await cluster.dev('heal');
  expect(results).toMatchObject(cases.map(() => ({ reason: { code: '57P03', severity: 'FATAL' } })));
});
