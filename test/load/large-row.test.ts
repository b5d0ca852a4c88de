import { afterAll, beforeAll, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { openClient } from '../support/clients.ts';

const NODES = [1, 2, 3];
const SIZE = 200_000_000;
let cluster: TestCluster;

beforeAll(async () => {
  cluster = await (await startCluster({ relays: false })).ready();
});
afterAll(() => cluster.stop());

async function query(node: number, sql: string, values: unknown[] = []): Promise<unknown[]> {
  const client = await openClient(cluster.node(node).uri);
  const { rows } = await client.query<Record<string, unknown>>(sql, values);
  await client.end();
  return rows;
}

async function epochs(): Promise<unknown[]> {
  const status = await fetch(new URL('/status', cluster.node(1).metrics));
  return ((await status.json()) as ClusterStatus).nodes.map(({ id, epoch }) => [id, epoch]);
}

it('a row of 200 MB reaches all nodes, and no node is excluded meanwhile', async () => {
  await query(1, 'CREATE TABLE t (id int PRIMARY KEY, body text)');
  const before = await epochs();
  await query(1, 'INSERT INTO t VALUES (1, $1)', ['x'.repeat(SIZE)]);
  await query(2, `SET synchronous_commit = remote_apply; UPDATE t SET body = body || 'y'`);
  for (const node of NODES) expect(await query(node, 'SELECT length(body) FROM t')).toEqual([{ length: SIZE + 1 }]);
  expect(await epochs()).toEqual(before);
});
