import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest';
import pTimeout from 'p-timeout';
import { cancelOnServer } from '../../../src/session/backend/cancel.ts';
import { startCluster, type TestCluster } from '../../support/cluster.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { workerOf, workersOf } from '../../support/workers.ts';
import { NO_LEASE } from '../../support/running-cluster.ts';
import { CONNECTION_LOST } from '../../support/clients.ts';

const PATIENT = { timeoutMs: 60_000 };
const MAX_CONNECTIONS = 8;
const faults = makeTempDir('faults');
const clients: pg.Client[] = [];
let cluster: TestCluster;
let lastId = 0;

const proxy = (): number => cluster.node(1).pids.proxy!;

async function connect(uri = cluster.node(1).uri): Promise<pg.Client> {
  const client = new pg.Client(uri).on('error', () => undefined);
  await client.connect();
  clients.push(client);
  return client;
}

/** Runs a query on a new connection, and returns the first column of its result. */
async function column(uri: string, text: string): Promise<unknown[]> {
  const client = await connect(uri);
  const { rows } = await client.query<unknown[]>({ text, rowMode: 'array' });
  await client.end();
  return rows.map(([first]) => first);
}

async function metric(name: string): Promise<number> {
  const page = await (await fetch(cluster.node(1).metrics, { headers: { connection: 'close' } })).text();
  return Number(new RegExp(`^${name} (\\d+)`, 'm').exec(page)?.[1]);
}

const runs = (text: string): Promise<unknown> =>
  waitFor(`${text} runs`, async () => {
    const active = `SELECT query FROM pg_stat_activity WHERE wait_event = 'PgSleep'`;
    return (await column(cluster.node(1).postgresUri, active)).some((query) => String(query).includes(text));
  });

/** Connects two clients to node 1 that are served by different workers. */
async function twoClients(): Promise<[pg.Client, pg.Client]> {
  await waitFor('both workers take clients', async () => (await metric('pgmm_workers')) === 2, PATIENT);
  const first = await connect();
  // Retry, because sockets that are still closing count toward a worker's load.
  const second = await waitFor('a client comes to the other worker', async () => {
    const client = await connect();
    if (workerOf(proxy(), client) !== workerOf(proxy(), first)) return client;
    await client.end();
    return undefined;
  });
  return [first, second];
}

/** Waits until both nodes accept writes and have no prepared transaction. Returns the IDs, which must match on both. */
async function settledIds(): Promise<unknown[]> {
  const both = (sql: string): Promise<unknown[][]> =>
    Promise.all([1, 2].map((node) => column(cluster.node(node).postgresUri, sql)));
  const mark = `SET synchronous_commit = remote_apply; INSERT INTO marks VALUES (1)`;
  const writes = async (): Promise<unknown> => {
    const client = await connect();
    return await client.query(mark).finally(() => client.end());
  };
  await waitFor('a write reaches both', writes, { ...PATIENT, everyMs: 250 });
  const isSettled = async (): Promise<boolean> =>
    (await both('SELECT gid FROM pg_catalog.pg_prepared_xact()')).flat().length === 0;
  await waitFor('nothing is prepared', isSettled, PATIENT);
  const [first, second] = await both('SELECT id FROM t ORDER BY id');
  expect(second).toEqual(first);
  return first;
}

beforeAll(async () => {
  const settings = { session: { workers: 2, max_connections: MAX_CONNECTIONS } };
  cluster = await startCluster({ nodes: 2, relays: false, settings, env: { PGMM_FAULT_DIR: faults } });
  await cluster.ready();
  const client = await connect();
  await client.query('CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE marks (n int)');
  await client.end();
});
beforeEach(async () => {
  await waitFor('all places are free', async () => (await metric('pgmm_client_connections')) === 0, PATIENT);
});
afterEach(async () => {
  await Promise.all(clients.splice(0).map((client) => client.end()));
});
afterAll(async () => {
  await cluster.stop();
  removeTempDir(faults);
});

test('the limit on connections is that of all workers together', async () => {
  await twoClients();
  for (let open = 2; open < MAX_CONNECTIONS; open++) await connect();
  await expect(connect()).rejects.toMatchObject({ code: '53300' });
  const asSuperuser = cluster.node(1).uri.replace(cluster.role, 'postgres');
  for (let reserved = 0; reserved < 3; reserved++) await connect(asSuperuser);
  await expect(connect(asSuperuser)).rejects.toThrow('sorry, too many clients already');
});

test('reads continue while the core is paused', async () => {
  const [client] = await twoClients();
  // The read is retried, because a worker does wait for the core if the core's state has just changed.
  const read = async (): Promise<unknown> => {
    await client.query('SELECT 1');
    const limit = { milliseconds: 1000, message: 'the read waits for the core' };
    process.kill(proxy(), 'SIGSTOP');
    try {
      return (await pTimeout(client.query('SELECT $1::int AS n', [7]), limit)).rows;
    } finally {
      process.kill(proxy(), 'SIGCONT');
    }
  };
  expect(await waitFor('a read is answered', read, PATIENT)).toEqual([{ n: 7 }]);
  await settledIds();
});

test('a function that was created through one worker is known in the other', async () => {
  const [maker, caller] = await twoClients();
  await caller.query('SELECT 1');
  await maker.query(
    `CREATE FUNCTION locks() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_lock(5); END'`,
  );
  await settledIds();
  await caller.query('SELECT locks()');
  expect(await column(cluster.node(2).uri, 'SELECT pg_try_advisory_lock(5)')).toEqual([false]);
});

test('a cancel request finds its session from the other worker', async () => {
  await (await connect(cluster.node(2).uri)).query('SELECT pg_advisory_lock(1)');
  // The cancel request goes to the worker without a client. The wait is inside the proxy, so PostgreSQL cannot cancel
  // it.
  const client = (await connect()) as pg.Client & { processID: number; secretKey: number };
  const key = Buffer.alloc(4);
  key.writeInt32BE(client.secretKey);
  let failure: unknown;
  client.query('SELECT pg_advisory_lock(1)').catch((error: unknown) => (failure = error));
  const asked = `SELECT 1 FROM pg_stat_activity WHERE pid = ${client.processID}
    AND state <> 'active' AND query LIKE '%deadlock_timeout%'`;
  await waitFor('it waits in the proxy', async () => (await column(cluster.node(1).postgresUri, asked)).length > 0);
  await waitFor('it is cancelled', async () => {
    await cancelOnServer({ host: '127.0.0.1', port: client.port }, client.processID, key);
    return failure;
  });
  expect(failure).toMatchObject({ code: '57014' });
});

test("another node's transaction aborts a conflicting one in a worker", async () => {
  const [client, id] = [await connect(), ++lastId];
  await client.query(`INSERT INTO t VALUES (${id}, 0)`);
  await settledIds();
  await client.query(`BEGIN; ${NO_LEASE}; UPDATE t SET n = 1 WHERE id = ${id}`);
  await column(cluster.node(2).uri, `UPDATE t SET n = 2 WHERE id = ${id}`);
  await expect(client.query('COMMIT')).rejects.toMatchObject({ code: '40001' });
});

test('a worker that is killed under writes loses only its own clients and their locks', async () => {
  const pairs = [await twoClients(), await twoClients(), await twoClients()];
  const [holder] = pairs[0];
  const doomed = workerOf(proxy(), holder);
  await holder.query('SELECT pg_advisory_lock(2)');
  await holder.query('BEGIN; INSERT INTO t VALUES (-1)');
  const writers = pairs.slice(1).flat();
  const survives = writers.map((client) => workerOf(proxy(), client) !== doomed);
  const acknowledged: number[] = [];
  const state = { isOver: false };
  const write = async (client: pg.Client): Promise<void> => {
    while (!state.isOver) {
      const id = ++lastId;
      await client.query(`INSERT INTO t VALUES (${id})`);
      acknowledged.push(id);
    }
  };
  const ends = Promise.allSettled(writers.map(write));
  await waitFor('writes go on', () => acknowledged.length > 20, PATIENT);
  process.kill(doomed, 'SIGKILL');
  await column(cluster.node(2).uri, 'SELECT pg_advisory_lock(2)');
  const before = acknowledged.length;
  await waitFor('writes go on', () => acknowledged.length > before + 20, PATIENT);
  state.isOver = true;
  expect((await ends).map(({ status }) => status === 'fulfilled')).toEqual(survives);
  const ids = await settledIds();
  expect(ids).toEqual(expect.arrayContaining(acknowledged));
  expect(ids).not.toContain(-1);
  expect(await metric('pgmm_workers_lost_total')).toBe(1);
  await waitFor('it is replaced', async () => (await metric('pgmm_workers')) === 2, PATIENT);
  expect(workersOf(proxy())).not.toContain(doomed);
});

test('a transaction that PostgreSQL prepares after its worker was killed is rolled back', async () => {
  const [client, id] = [await connect(), ++lastId];
  await client.query(`CREATE FUNCTION waits() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      WHILE NOT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'go on') LOOP
        PERFORM pg_sleep(0.01), pg_stat_clear_snapshot();
      END LOOP;
      RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER waits AFTER INSERT ON t INITIALLY DEFERRED
      FOR EACH ROW WHEN (NEW.n = -1) EXECUTE FUNCTION waits()`);
  const [{ pid }] = (await client.query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows;
  const written = expect(client.query(`INSERT INTO t VALUES (${id}, -1)`)).rejects.toThrow(CONNECTION_LOST);
  await runs('PREPARE TRANSACTION');
  process.kill(workerOf(proxy(), client), 'SIGKILL');
  await written;
  await settledIds();
  const server = await connect(`${cluster.node(1).postgresUri}?application_name=go on`);
  const isGone = async (): Promise<boolean> =>
    (await server.query(`SELECT FROM pg_stat_activity WHERE pid = ${pid}`)).rowCount === 0;
  await waitFor('the backend has ended', isGone);
  expect(await settledIds()).not.toContain(id);
});

test.for([
  { kind: 'prepared', point: 'coordinator.prepare.before-send', isCommitted: false },
  { kind: 'prepared', point: 'coordinator.proposal.before-send', isCommitted: true },
  { kind: 'held', point: 'coordinator.prepare.answered', isCommitted: false },
  { kind: 'held', point: 'coordinator.origin.lent', isCommitted: true },
])('a $kind transaction whose worker is killed at $point', async ({ kind, point, isCommitted }) => {
  const [client, id] = [await connect(), ++lastId];
  await client.query(`BEGIN; INSERT INTO t VALUES (${id})`);
  if (kind === 'held') await client.query('SELECT pg_export_snapshot()');
  writeFileSync(join(faults, '1'), `${point} ${workerOf(proxy(), client)}`);
  await expect(client.query('COMMIT')).rejects.toThrow(CONNECTION_LOST);
  expect((await settledIds()).includes(id)).toBe(isCommitted);
});

test('no worker outlives its core', async () => {
  const [client] = await twoClients();
  const workers = workersOf(proxy());
  const ended = expect(client.query('SELECT pg_sleep(60)')).rejects.toThrow(CONNECTION_LOST);
  await runs('pg_sleep');
  process.kill(proxy(), 'SIGKILL');
  await ended;
  await waitFor('the workers are gone', () => !workers.some((pid) => existsSync(`/proc/${pid}/fd/0`)));
});
