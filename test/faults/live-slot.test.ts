import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { startCluster } from '../support/cluster.ts';
import type { TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 120_000 };
const SLOTS = `SELECT slot_name, active_pid, wal_status FROM pg_replication_slots WHERE slot_name LIKE 'pgmm_live%'`;

describe('a node whose live slot is lost', () => {
  let cluster: TestCluster;

  beforeAll(async () => {
    cluster = await (await startCluster({ defaultTimers: true, relays: false })).ready();
    await on(cluster.node(1).uri, 'CREATE TABLE t (id serial PRIMARY KEY, filler text)');
  });
  afterAll(() => cluster.stop());

  async function on(uri: string, ...statements: string[]): Promise<Record<string, unknown>[]> {
    const client = await openClient(uri);
    try {
      let rows: Record<string, unknown>[] = [];
      for (const sql of statements) ({ rows } = await client.query<Record<string, unknown>>(sql));
      return rows;
    } finally {
      await client.end();
    }
  }

  const direct = (sql: string) => on(cluster.node(3).postgresUri, sql);
  const insert = (node: number) => on(cluster.node(node).uri, 'INSERT INTO t DEFAULT VALUES');
  const back = () =>
    waitFor('node 3 is back', () => isReady(cluster, 3), {
      ...PATIENCE,
      describe: () => cluster.log(3, 'proxy').split('\n').slice(-20).join('\n'),
    });
  const statusOf = async (node: number) =>
    (await (await fetch(new URL('/status', cluster.node(node).metrics))).json()) as ClusterStatus;
  const times = (message: string) => cluster.log(3, 'proxy').split(message).length - 1;
  const recreations = () => times("re-creating this node's decoding slot");
  const made = () => times('the replication slots of this database are ready');
  const unseen = async () => (await statusOf(3)).bypasses.unseen;

  async function expectSame(): Promise<void> {
    for (const node of [1, 2, 3]) await insert(node);
    const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 30_000 });
    expect(report.differences).toEqual([]);
  }

  it('re-creates the slot if it was dropped in between, and reports the unchecked WAL', async () => {
    expect(await unseen()).toEqual([]);
    await cluster.dev('kill', '3', 'proxy');
    await waitFor('the others go on', () => insert(1).then(() => true), PATIENCE);
    await direct(`SELECT pg_drop_replication_slot(slot_name) FROM (${SLOTS}) s`);
    await cluster.dev('start', '3', 'proxy');
    await back();
    expect(await unseen()).toMatchObject([{ database: 'postgres', from: null }]);
    expect(recreations()).toBe(1);
    await expectSame();
  });

  it('re-creates a slot that is dropped while in use, and aborts a transaction that began before', async () => {
    const client = await openClient(cluster.node(3).uri, { mayBeLost: true });
    await client.query('BEGIN');
    await client.query(`INSERT INTO t (filler) VALUES ('begun before')`);
    // One statement terminates the walsender and drops the slot, because the proxy acquires the slot again after half a
    // second.
    const before = { recreated: recreations(), made: made() };
    await direct(
      `SELECT pg_terminate_backend(active_pid, 1000), pg_drop_replication_slot(slot_name) FROM (${SLOTS}) s`,
    );
    await waitFor('the slot is created again', () => recreations() > before.recreated, PATIENCE);
    // Waiting for readiness is not enough: the node reports that it is ready until it notices that it must leave.
    await waitFor('the slot is made', () => made() > before.made, PATIENCE);
    await back();
    // The open transaction blocked the creation of the slot, so the proxy aborted it.
    const refusal: unknown = await client.query('COMMIT').catch((error: unknown) => error);
    expect(refusal).toMatchObject({ code: '40001', message: expect.stringContaining('re-creat') as string });
    await client.end();
    await expectSame();
  });

  it('re-creates the slot when its WAL is removed, after resolving prepared transactions', async () => {
    await cluster.dev('kill', '3', 'proxy');
    await waitFor('the others go on', () => insert(1).then(() => true), PATIENCE);
    await direct(`BEGIN; INSERT INTO t VALUES (-1, 'in doubt'); PREPARE TRANSACTION 'pgmm:dev:2:1:1:1'`);
    await direct(`ALTER SYSTEM SET max_slot_wal_keep_size = '16MB'`);
    await direct('SELECT pg_reload_conf()');
    await waitFor('the slot is lost', async () => {
      await direct(`SELECT pg_logical_emit_message(true, 'fill', 'x')`);
      await direct('SELECT pg_switch_wal()');
      await direct('CHECKPOINT');
      return (await direct(SLOTS))[0]['wal_status'] === 'lost';
    });
    await direct('ALTER SYSTEM RESET max_slot_wal_keep_size');
    await direct('SELECT pg_reload_conf()');
    await cluster.dev('start', '3', 'proxy');
    await back();
    expect(await direct('SELECT gid FROM pg_prepared_xacts')).toEqual([]);
    await expectSame();
    // The status still reports the WAL that was never checked for bypassing writes.
    expect(await unseen()).toMatchObject([{ database: 'postgres', from: null }]);
  });

  it('loses nothing that was acknowledged, even if all nodes lose all their slots with transactions in doubt', async () => {
    const nodes = [1, 2, 3];
    const acknowledged: string[] = [];
    const writers = nodes.flatMap((node) => [0, 1, 2].map((i) => write(node, `${node} ${i}`, acknowledged)));
    await waitFor('writes', () => acknowledged.length > 100, PATIENCE);
    // Pause all proxies before killing any. Otherwise two survivors would keep committing, and without their slots they
    // could not supply those commits to the third node.
    await Promise.all(nodes.map((node) => cluster.dev('pause', String(node), 'proxy')));
    await Promise.all(nodes.map((node) => cluster.dev('kill', String(node), 'proxy')));
    await Promise.all(writers);
    for (const node of nodes)
      await on(
        cluster.node(node).postgresUri,
        `SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots WHERE active`,
        'SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots',
      );
    await Promise.all(nodes.map((node) => cluster.dev('start', String(node), 'proxy')));
    for (const node of nodes) await waitFor(`node ${node} is back`, () => isReady(cluster, node), PATIENCE);
    await expectSame();
    const found = new Set((await direct('SELECT filler FROM t')).map(({ filler }) => filler));
    expect(acknowledged.filter((value) => !found.has(value))).toEqual([]);
  });

  /** Inserts rows until the connection breaks. */
  async function write(node: number, name: string, acknowledged: string[]): Promise<void> {
    const client = await openClient(cluster.node(node).uri, { mayBeLost: true });
    for (let i = 0; ; i++) {
      const value = `${name} ${i}`;
      try {
        await client.query('INSERT INTO t (filler) VALUES ($1)', [value]);
        acknowledged.push(value);
      } catch (error) {
        // A write may be refused because another node has already stopped. Only a broken connection ends the loop.
        if (!(error instanceof pg.DatabaseError)) return;
      }
    }
  }
});
