import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';

const PATIENCE = { timeoutMs: 90_000 };
const NODES = [1, 2, 3];
let cluster: TestCluster;
/** What the nodes' configurations say otherwise from their next start on. */
let ownSettings: string;

beforeAll(async () => {
  ownSettings = makeTempDir('settings');
  const databases = ['app', 'old'];
  cluster = await startCluster({
    asSuperuser: true,
    relays: false,
    settings: { databases },
    env: { PGMM_TEST_NODES: ownSettings },
  });
});
afterAll(async () => {
  await cluster.stop();
  removeTempDir(ownSettings);
});

async function status(node: number): Promise<ClusterStatus> {
  return (await (await fetch(new URL('/status', cluster.node(node).metrics))).json()) as ClusterStatus;
}

it('votes without its database, says what is missing, and goes on when it is there', { timeout: 300_000 }, async () => {
  const knowsLeader = async () => (await status(1)).leader !== null;
  await waitFor('nodes without their database elect a leader', () => knowsLeader().catch(() => false), PATIENCE);
  await waitFor('the status says what to do', async () =>
    (await status(1)).reasons.join().includes("copy another node's data"),
  );
  expect(cluster.log(1, 'proxy')).toContain('database \\"app\\" exists in the cluster, but not on this server');
  for (const node of NODES) {
    const client = new pg.Client({ connectionString: cluster.node(node).postgresUri });
    await client.connect();
    await client.query('CREATE DATABASE app');
    await client.query('CREATE DATABASE old');
    await client.end();
  }
  for (const node of NODES) await waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);
});

it(
  'goes on without a database that is not named any more, though its writes were the last',
  { timeout: 300_000 },
  async () => {
    const client = new pg.Client({ connectionString: cluster.node(1).uri.replace(/[^/]*$/, 'old') });
    await client.connect();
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
  },
);
