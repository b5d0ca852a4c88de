import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { formatReport } from '../../src/cli/verify/report.ts';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { FAULT_POINTS, HEAD_START_POINTS } from '../../src/runtime/fault-points.ts';
import { startCluster } from '../support/cluster.ts';
import type { TestCluster } from '../support/cluster.ts';
import { FLUSH, headStartsOf, OPEN_REPLAYS } from '../support/head-starts.ts';
import { isReady } from '../support/ready.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';
import { isUnknown } from './operations.ts';
import { openClient } from '../support/clients.ts';

const NODES = [1, 2, 3] as const;
const PATIENCE = { timeoutMs: 90_000 };

/** One crash: the fault point, the Raft role of the transaction's coordinator, and the process that is killed. */
interface Case {
  readonly point: string;
  readonly coordinator: 'leader' | 'follower';
  readonly dies: 'proxy' | 'postgres';
}

/**
 * The proxy is killed at every fault point. Some points are also tested with a coordinator that is the leader, or with
 * PostgreSQL killed. PGMM_FAULT_ALL=1 runs all of these variants.
 */
export const CASES: readonly Case[] = Object.entries(FAULT_POINTS).flatMap(([role, points]) =>
  points.flatMap((name): Case[] => {
    const point = `${role}.${name}`;
    const all = process.env['PGMM_FAULT_ALL'] !== undefined;
    const proxies: Case[] = [{ point, coordinator: 'follower', dies: 'proxy' }];
    // A leader appends its own proposals directly, so it never reaches `proposal.sent`.
    if (role === 'coordinator' && name !== 'proposal.sent' && (all || !name.endsWith('before-send')))
      proxies.push({ point, coordinator: 'leader', dies: 'proxy' });
    const isPostgres = /prepare|replay|commit\.|decision/.test(name);
    if (isPostgres && (all || role !== 'leader')) proxies.push({ point, coordinator: 'follower', dies: 'postgres' });
    return proxies;
  }),
);

/** Either process is killed at every step of a head start. */
export const HEAD_START_CASES: readonly Case[] = HEAD_START_POINTS.flatMap((point) =>
  (['proxy', 'postgres'] as const).map((dies) => ({ point, coordinator: 'follower', dies })),
);

/** Defines a test for each case, all on one cluster. */
export function testCrashes(cases: readonly Case[]): void {
  let cluster: TestCluster;
  const faults = makeTempDir('faults');
  let next = 0;

  beforeAll(async () => {
    mkdirSync(faults, { recursive: true });
    cluster = await (
      await startCluster({ defaultTimers: true, relays: false, env: { PGMM_FAULT_DIR: faults } })
    ).ready();
    await query(1, 'CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE filler (s text)');
  });
  // A case that has failed must not leave the next one a dead node or an armed fault.
  afterEach(async () => {
    for (const node of NODES) {
      rmSync(join(faults, String(node)), { force: true });
      for (const what of ['postgres', 'proxy'] as const)
        if (await isStopped(node, what)) await cluster.dev('start', String(node), what);
    }
  });
  afterAll(async () => {
    await cluster.stop();
    removeTempDir(faults);
  });

  async function connect(node: number, uri = cluster.node(node).uri): Promise<pg.Client> {
    return await openClient(uri, { mayBeLost: true });
  }

  async function query(node: number, sql: string): Promise<void> {
    const client = await connect(node);
    try {
      await client.query(sql);
    } finally {
      await client.end().catch(() => undefined);
    }
  }

  async function leader(): Promise<number> {
    return await waitFor('a leader', async () => {
      const status = (await (await fetch(new URL('/status', cluster.node(1).metrics))).json()) as ClusterStatus;
      return status.leader;
    });
  }

  /** Returns, for each node, whether its PostgreSQL has the row. */
  async function places(id: number): Promise<boolean[]> {
    return await Promise.all(
      NODES.map(async (node) => {
        const client = await connect(node, cluster.node(node).postgresUri);
        const { rows } = await client.query('SELECT 1 FROM t WHERE id = $1', [id]);
        await client.end();
        return rows.length === 1;
      }),
    );
  }

  /** Runs a query on a node's PostgreSQL, and returns the number of rows. */
  async function onServer(node: number, sql: string): Promise<number | null> {
    const client = await connect(node, cluster.node(node).postgresUri);
    return (await client.query(sql).finally(() => client.end())).rowCount;
  }

  /** Inserts the row in a large transaction, which commits once the peers have a head start or the fault has struck. */
  async function insertLarge(client: pg.Client, id: number, coordinator: number, victim: number): Promise<void> {
    const peers = NODES.filter((node) => node !== coordinator);
    const replayed = (): Promise<number[]> =>
      Promise.all(peers.map(async (node) => (await headStartsOf(cluster, node)).rows));
    const before = await replayed();
    await client.query(`BEGIN; INSERT INTO t VALUES (${id});
      INSERT INTO filler SELECT repeat('x', 1000) FROM generate_series(1, 2000)`);
    await waitFor('the peers have a head start', async () => {
      if (!existsSync(join(faults, String(victim)))) return true;
      await onServer(coordinator, FLUSH);
      return (await replayed()).every((rows, at) => rows > before[at]);
    });
    await client.query('COMMIT');
  }

  const isStopped = async (node: number, what: Case['dies']) =>
    (await cluster.status()).nodes.find(({ id }) => id === node)?.[what] === 'stopped';

  it.each(cases)('$dies dies at $point, the coordinator is a $coordinator', async (one) => {
    for (const node of NODES) await waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);
    const lead = await leader();
    const others = NODES.filter((node) => node !== lead);
    const coordinator = one.coordinator === 'leader' ? lead : others[0];
    const role = one.point.split('.')[0];
    const victim = role === 'coordinator' ? coordinator : role === 'leader' ? lead : others[1];
    const survivor = NODES.find((node) => node !== victim && node !== coordinator) ?? coordinator;

    const client = await connect(coordinator);
    const id = ++next;
    const process = one.dies === 'postgres' ? ` ${cluster.node(victim).pids.postgres}` : '';
    writeFileSync(join(faults, String(victim)), `${one.point}${process}`);
    const isLarge = one.point.includes('head-start');
    const written = isLarge
      ? insertLarge(client, id, coordinator, victim)
      : client.query(`INSERT INTO t VALUES (${id})`);
    const answer = written.then(
      () => 'committed',
      (error: unknown) => (isUnknown(error) ? 'unknown' : 'failed'),
    );
    await waitFor(`the ${one.dies} of node ${victim} dies`, () => isStopped(victim, one.dies), PATIENCE);
    await waitFor(
      'the others go on',
      () => query(survivor, `INSERT INTO t VALUES (${++next})`).then(() => true),
      PATIENCE,
    );
    await cluster.dev('start', String(victim), one.dies);
    for (const node of NODES) await waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);

    const reported = await answer;
    const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 60_000 });
    expect(report.same ? [] : formatReport(report)).toEqual([]);
    const there = await places(id);
    expect(new Set(there).size).toBe(1);
    if (reported !== 'unknown') expect(there[0]).toBe(reported === 'committed');
    if (isLarge && role === 'participant') expect(reported).toBe('committed');
    for (const node of NODES)
      await waitFor('no replay is open', async () => (await onServer(node, OPEN_REPLAYS)) === 0);
    await client.end().catch(() => undefined);
  });
}
