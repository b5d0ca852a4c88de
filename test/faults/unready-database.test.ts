import { expect, onTestFinished, test } from 'vitest';
import { WITH_WORKERS, startCluster } from '../support/cluster.ts';
import { waitForFinding } from '../support/findings.ts';
import { inDatabase, queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const INSERT = 'INSERT INTO t VALUES (1)';

test('a database without its slots refuses writes, and the transactions of another database commit', async () => {
  const cluster = await startCluster({ ...WITH_WORKERS, nodes: 1, asSuperuser: true });
  onTestFinished(() => cluster.stop());
  const { uri, postgresUri } = (await cluster.ready()).node(1);
  const otherUri = inDatabase(uri, 'other');
  await queryOnce(uri, 'CREATE DATABASE other');
  for (const one of [uri, otherUri]) await queryOnce(one, 'CREATE TABLE t (n int)');
  await cluster.dev('kill', '1', 'proxy');
  await queryOnce(postgresUri, `BEGIN; PREPARE TRANSACTION 'blocker'`);
  const drop = `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = 'postgres'`;
  await waitFor('the slots are dropped', () => queryOnce(postgresUri, drop));
  await cluster.dev('start', '1', 'proxy');
  await waitFor('the node is ready', () => isReady(cluster, 1));

  for (const sql of [INSERT, `BEGIN; ${INSERT}; COMMIT`, `DO $$ BEGIN ${INSERT}; END $$`, 'DROP TABLE t'])
    await expect(queryOnce(uri, sql), sql).rejects.toMatchObject({
      code: '57P03',
      message: 'cannot write: database "postgres" is not ready for replication on this node',
      detail: expect.stringContaining('prepared as "blocker"') as string,
    });
  expect(await queryOnce(uri, 'TABLE t')).toEqual([]);

  const other = await openClient(otherUri);
  await other.query(`BEGIN; ${INSERT}`);
  await queryOnce(postgresUri, `ROLLBACK PREPARED 'blocker'`);
  await expect
    .poll(async () => (await waitForFinding(cluster, 1, 'slots-not-ready')).explanation)
    .toMatch(/^Database postgres: .* of process \d+/);
  expect((await other.query('COMMIT')).command).toBe('COMMIT');
  await other.end();
  await waitFor('the database accepts writes', () => queryOnce(uri, INSERT));
});
