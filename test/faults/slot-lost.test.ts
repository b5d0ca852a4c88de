import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { startCluster } from '../support/cluster.ts';
import type { TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 120_000 };

describe('a node that is absent while PostgreSQL removes the WAL retained for it', () => {
  let cluster: TestCluster;

  beforeAll(async () => {
    cluster = await (await startCluster({ relays: false })).ready();
    await on(cluster.node(1).uri, 'CREATE TABLE t (id serial PRIMARY KEY, filler text)');
  });
  afterAll(() => cluster.stop());

  async function on(uri: string, sql: string): Promise<Record<string, unknown>[]> {
    const client = await openClient(uri);
    try {
      return (await client.query<Record<string, unknown>>(sql)).rows;
    } finally {
      await client.end();
    }
  }

  const direct = (node: number, sql: string) => on(cluster.node(node).postgresUri, sql);
  const write = (node: number, rows: number) =>
    on(
      cluster.node(node).uri,
      `INSERT INTO t (filler) SELECT repeat(md5(i::text), 30) FROM generate_series(1, ${rows}) i`,
    );
  const back = (node: number) => waitFor(`node ${node} is back`, () => isReady(cluster, node), PATIENCE);
  const copies = () => cluster.log(3, 'proxy').split('continues with a copy').length;

  async function startAndExpectCopy(): Promise<void> {
    const before = copies();
    await cluster.dev('start', '3', 'both');
    await waitFor('node 3 puts a copy in place', () => copies() > before, {
      ...PATIENCE,
      describe: () =>
        cluster
          .log(3, 'proxy')
          .match(/"level":50.*/g)
          ?.at(-1),
    });
    await back(3);
  }

  async function expectSame(): Promise<void> {
    for (const node of [1, 2, 3]) await write(node, 3);
    const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 30_000 });
    expect(report.differences).toEqual([]);
  }

  async function limitSlots(node: number, size: string): Promise<void> {
    await direct(node, `ALTER SYSTEM SET max_slot_wal_keep_size = '${size}'`);
    await direct(node, 'SELECT pg_reload_conf()');
    await expect.poll(() => direct(node, 'SHOW max_slot_wal_keep_size')).toEqual([{ max_slot_wal_keep_size: size }]);
  }

  async function retainedMegabytes(node: number, slot: 'history' | 'live'): Promise<number> {
    const [{ bytes }] = await direct(
      node,
      `SELECT pg_current_wal_lsn() - restart_lsn AS bytes FROM pg_replication_slots
       WHERE database = current_database() AND starts_with(slot_name, 'pgmm_${slot}')`,
    );
    return Number(bytes) / 2 ** 20;
  }

  /**
   * Makes PostgreSQL invalidate the node's history slot. The WAL limit is set only while the live slot is well within
   * it, because a node that has lost both slots cannot be the donor of an automatic copy.
   */
  async function loseHistorySlot(node: number): Promise<void> {
    const checkpointUntil = (what: string, isSo: () => Promise<boolean> | boolean) =>
      waitFor(what, () => direct(node, 'CHECKPOINT').then(isSo), PATIENCE);
    const isBeyondLimit = async () => (await retainedMegabytes(node, 'history')) > 70;
    await waitFor('the history grows', () => write(1, 5000).then(isBeyondLimit), PATIENCE);
    await checkpointUntil('the decoding slot advances', async () => (await retainedMegabytes(node, 'live')) < 1);
    await limitSlots(node, '48MB');
    await checkpointUntil('the history slot is lost', () => cluster.log(node, 'proxy').includes('re-creating slot'));
    await limitSlots(node, '-1');
    expect(cluster.log(node, 'proxy')).not.toContain("re-creating this node's decoding slot");
  }

  it('learns of the loss, and copies another node', async () => {
    await cluster.dev('kill', '3', 'both');
    await waitFor('the others go on', () => write(1, 1).then(() => true), PATIENCE);
    for (const node of [1, 2]) await loseHistorySlot(node);
    await startAndExpectCopy();
    expect(cluster.log(3, 'proxy')).toContain('the history kept here begins after');
    await expectSame();
  });

  it('is not offered the lost history by a donor that finds its slot missing at startup', async () => {
    await cluster.dev('kill', '3', 'both');
    await waitFor('the others go on', () => write(1, 1).then(() => true), PATIENCE);
    const slots = `SELECT slot_name FROM pg_replication_slots WHERE slot_name LIKE 'pgmm_history%'`;
    for (const node of [1, 2]) {
      await cluster.dev('kill', String(node), 'proxy');
      // Dropping the slot has the same effect as its invalidation.
      await waitFor('no backend of the proxy uses the slot', () =>
        direct(node, `SELECT pg_drop_replication_slot(slot_name) FROM (${slots}) s`),
      );
    }
    for (const node of [1, 2]) await cluster.dev('start', String(node), 'proxy');
    for (const node of [1, 2]) await back(node);
    await startAndExpectCopy();
    await expectSame();
  });
});
