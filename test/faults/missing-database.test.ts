import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 90_000 };
const NODES = [1, 2, 3];
const VICTIMS = ['postgres', 'proxy'] as const;
let cluster: TestCluster;
/** The directory of per-node setting overrides, which apply from a node's next start. */
let ownSettings: string;
let faults: string;

beforeAll(async () => {
  ownSettings = makeTempDir('settings');
  faults = makeTempDir('faults');
  const databases = ['app', 'old', 'early_*'];
  cluster = await startCluster({
    asSuperuser: true,
    relays: false,
    settings: { databases },
    env: { PGMM_TEST_NODES: ownSettings, PGMM_FAULT_DIR: faults },
  });
});
afterAll(async () => {
  await cluster.stop();
  removeTempDir(ownSettings);
  removeTempDir(faults);
});

async function status(node: number): Promise<ClusterStatus> {
  return (await (await fetch(new URL('/status', cluster.node(node).metrics))).json()) as ClusterStatus;
}

it('votes without its database, reports it missing, and continues once it exists', async () => {
  const knowsLeader = async () => (await status(1)).leader !== null;
  await waitFor('nodes without their database elect a leader', () => knowsLeader().catch(() => false), PATIENCE);
  await waitFor('the status says what to do', async () =>
    (await status(1)).reasons.join().includes("copy another node's data"),
  );
  expect(cluster.log(1, 'proxy')).toContain('database \\"app\\" exists in the cluster, but not on this server');
  for (const node of NODES) {
    const client = await openClient(cluster.node(node).postgresUri);
    for (const name of [...VICTIMS, 'kept']) await client.query(`CREATE DATABASE early_${name}`);
    await client.query('CREATE DATABASE app');
    await client.query('CREATE DATABASE old');
    await client.end();
  }
  for (const node of NODES) await waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);
});

async function query(uri: string, database: string, text: string): Promise<unknown[]> {
  const client = await openClient(uri.replace(/[^/]*$/, database));
  const { rows } = await client.query<unknown[]>({ text, rowMode: 'array' }).finally(() => client.end());
  return rows.flat();
}

it('records no key for a database whose new name is taken', async () => {
  const { uri, postgresUri } = cluster.node(1);
  await expect(query(uri, 'app', 'ALTER DATABASE early_kept RENAME TO old')).rejects.toMatchObject({ code: '42P04' });
  const labels = `SELECT roname FROM pg_replication_origin WHERE roname ~ '^pgmm_database_'`;
  expect(await query(postgresUri, 'app', labels)).toEqual([]);
});

it.each(VICTIMS)('keeps a database from before the cluster when its %s is killed during a rename', async (victim) => {
  const [name, newName] = [`early_${victim}`, `early_${victim}_renamed`];
  const { uri } = cluster.node(1);
  await query(uri, name, 'CREATE TABLE t (id int PRIMARY KEY)');
  writeFileSync(join(faults, '3'), `job.database-altered ${cluster.node(3).pids[victim]}`);
  await query(uri, 'app', `ALTER DATABASE ${name} RENAME TO ${newName}`);
  await query(uri, newName, 'INSERT INTO t VALUES (1)');
  expect(existsSync(join(faults, '3'))).toBe(false);
  await cluster.dev('start', '3', victim);
  await waitFor('node 3 takes writes', () => isReady(cluster, 3), PATIENCE);
  await query(cluster.node(3).uri, newName, 'INSERT INTO t VALUES (3)');
  expect(await query(cluster.node(3).uri, newName, 'SELECT id FROM t ORDER BY id')).toEqual([1, 3]);
});

it('reconnects to a database when PostgreSQL crashes while a rename is undone', async () => {
  const { uri, postgresUri } = cluster.node(1);
  const blocker = await openClient(postgresUri);
  await blocker.query(`BEGIN; COMMENT ON DATABASE early_kept IS 'locked'`);
  // The proxy uses this backend next, and it could outlive a killed postmaster. PostgreSQL restarts by itself.
  const backend = `SELECT pid FROM pg_stat_activity WHERE application_name = 'pgmm databases'`;
  const pids = await query(cluster.node(3).postgresUri, 'app', backend);
  expect(pids).toHaveLength(1);
  writeFileSync(join(faults, '3'), `job.rename-undone ${Number(pids[0])}`);
  const outcome = query(uri, 'app', 'ALTER DATABASE early_kept RENAME TO never').catch((error: unknown) => error);
  const finds = async (node: number, sql: string) =>
    (await query(cluster.node(node).postgresUri, 'app', sql)).length > 0;
  await waitFor('node 3 has renamed it', () => finds(3, `SELECT 1 FROM pg_database WHERE datname = 'never'`));
  const cancel = `SELECT pg_cancel_backend(pid) FROM pg_stat_activity
    WHERE wait_event_type = 'Lock' AND query ^@ 'ALTER DATABASE'`;
  await waitFor('the rename is cancelled on node 1', () => finds(1, cancel));
  await blocker.end();
  expect(await outcome).toMatchObject({ code: '57014' });
  await query(uri, 'early_kept', 'CREATE TABLE t AS SELECT 1');
  expect(existsSync(join(faults, '3'))).toBe(false);
  await waitFor('node 3 takes writes', () => isReady(cluster, 3), PATIENCE);
  expect(await query(cluster.node(3).uri, 'early_kept', 'TABLE t')).toEqual([1]);
});

it('continues after the database with the latest writes is removed from the configuration', async () => {
  const client = await openClient(cluster.node(1).uri.replace(/[^/]*$/, 'old'));
  await client.query('CREATE TABLE t (id int)');
  await cluster.dev('kill', '3', 'proxy');
  const write = () =>
    client.query('INSERT INTO t VALUES (1)').then(
      () => true,
      () => false,
    );
  await waitFor('a write that node 3 misses', write, PATIENCE);
  client.on('error', () => undefined);
  for (const node of ['1', '2']) await cluster.dev('kill', node, 'proxy');
  for (const node of NODES) writeFileSync(join(ownSettings, `${node}.json`), JSON.stringify({ databases: ['app'] }));
  await Promise.all(NODES.map((node) => cluster.dev('start', String(node), 'proxy')));
  for (const node of NODES) await waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);
});
