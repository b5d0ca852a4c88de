import { afterAll, beforeAll, expect, test } from 'vitest';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { waitForFinding } from '../support/findings.ts';
import { queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';

const ONE_COPY = 'ctid = (SELECT ctid FROM copies WHERE k = 1 LIMIT 1 FOR UPDATE SKIP LOCKED)';
const ROWS = 'SELECT k, count(*), (SELECT count(*) FROM filler) AS filler FROM copies GROUP BY k ORDER BY k';

let cluster: TestCluster;
const write = (sql: string): Promise<unknown> => queryOnce(cluster.node(1).uri, sql);
const direct = (node: number, sql: string): Promise<unknown> => queryOnce(cluster.node(node).postgresUri, sql);

beforeAll(async () => {
  // While node 2 is away, no replay orders the transactions of node 1. There are more writers than apply sessions.
  const settings = { apply: { sessions: 2 } };
  cluster = await (await startCluster({ nodes: 2, witness: true, relays: false, settings })).ready();
  await write('CREATE TABLE copies AS SELECT 1 AS k FROM generate_series(1, 500); CREATE TABLE filler (n int)');
});
afterAll(() => cluster.stop());

async function stopSecondNode(): Promise<void> {
  await cluster.dev('kill', '2', 'proxy');
  await waitFor('node 1 commits alone', () => write('INSERT INTO filler VALUES (0)'));
}

async function expectCaughtUp(): Promise<void> {
  await waitFor('node 2 has caught up', () => isReady(cluster, 2), { timeoutMs: 100_000 });
  expect(await direct(2, ROWS)).toEqual(await direct(1, ROWS));
}

test('a catch-up that waits for a lock is reported in the status', async () => {
  await stopSecondNode();
  await direct(2, `BEGIN; LOCK filler; PREPARE TRANSACTION 'direct'`);
  await cluster.dev('start', '2', 'proxy');
  const { explanation } = await waitForFinding(cluster, 2, 'catch-up-stalled');
  expect(explanation).toContain('on table filler, held by a transaction that was prepared directly');
  await direct(2, `ROLLBACK PREPARED 'direct'`);
  await expectCaughtUp();
});

test('a node catches up with concurrent changes of identical rows', async () => {
  await stopSecondNode();
  const work = async (rows: number): Promise<void> => {
    for (let round = 0; round < 10; round++) {
      const change = round % 2 === 0 ? 'DELETE FROM copies' : 'UPDATE copies SET k = 2';
      await write(`INSERT INTO filler SELECT generate_series(1, ${rows}); ${change} WHERE ${ONE_COPY}`);
    }
  };
  await Promise.all([3000, 3000, 1, 1, 1, 1].map(work));
  await cluster.dev('start', '2', 'proxy');
  await expectCaughtUp();
});
