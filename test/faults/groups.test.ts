import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { formatReport } from '../../src/cli/verify/report.ts';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { adopt, replaceData } from '../support/data-copy.ts';
import { startCluster } from '../support/cluster.ts';
import type { TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';
import { isUnknown } from './operations.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 90_000 };
const CLIENTS = 16;

/**
 * Enough concurrent clients on one node for groups to form. Each client inserts distinct rows until the load is
 * stopped.
 */
class Load {
  readonly committed = new Set<number>();
  readonly failed = new Map<number, string>();
  #isOver = false;
  readonly #clients: Promise<void>[];

  constructor(uri: string, first: number) {
    this.#clients = Array.from({ length: CLIENTS }, (_, i) => this.#run(uri, first + i));
  }

  async #run(uri: string, first: number): Promise<void> {
    const client = await openClient(uri, { mayBeLost: true });
    for (let id = first; !this.#isOver; id += CLIENTS) {
      try {
        await client.query(`INSERT INTO t VALUES (${id})`);
        this.committed.add(id);
      } catch (error) {
        if (isUnknown(error) || !(error instanceof pg.DatabaseError)) break;
        this.failed.set(id, error.message);
      }
    }
    await client.end().catch(() => undefined);
  }

  async stop(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#clients);
  }
}

/** Variants that do not depend on the commit order are divided between the two orders. */
describe.each([
  { order: 'strict', dies: 'proxy', silent: '1', donor: 'another node' },
  { order: 'relaxed', dies: 'postgres', silent: '2', donor: 'their origin' },
] as const)('groups, in the order "$order"', ({ order, dies, silent, donor }) => {
  let cluster: TestCluster;
  const faults = makeTempDir('faults');
  let first = 0;

  beforeAll(async () => {
    mkdirSync(faults, { recursive: true });
    const settings = { commit: { order } };
    cluster = await (await startCluster({ relays: false, settings, env: { PGMM_FAULT_DIR: faults } })).ready();
    await ready();
    await query(cluster.node(1).uri, 'CREATE TABLE t (id int PRIMARY KEY)');
  });
  afterAll(async () => {
    await cluster.stop();
    removeTempDir(faults);
  });

  async function ready(): Promise<void> {
    for (const node of [1, 2, 3]) await waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);
  }

  async function query(uri: string, sql: string): Promise<Record<string, unknown>[]> {
    const client = await openClient(uri);
    try {
      return (await client.query<Record<string, unknown>>(sql)).rows;
    } finally {
      await client.end();
    }
  }

  const load = (node: number): Load => new Load(cluster.node(node).uri, (first += 1_000_000));
  const progress = (one: Load, count: number) => {
    const before = one.committed.size;
    return waitFor(`${count} more rows`, () => one.committed.size >= before + count, PATIENCE);
  };

  /** Returns the number of a node's groups that had more than one transaction. */
  async function groups(node: number): Promise<number> {
    const text = await (await fetch(cluster.node(node).metrics)).text();
    const value = (name: string) => Number(new RegExp(`^pgmm_group_transactions_${name} (.*)$`, 'm').exec(text)?.[1]);
    return value('count') - value('bucket{le="1"}'.replace(/[{}]/g, String.raw`\$&`));
  }

  async function expectAll(...loads: readonly Load[]): Promise<void> {
    const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 60_000 });
    expect(report.same ? [] : formatReport(report)).toEqual([]);
    const there = new Set((await query(cluster.node(2).postgresUri, 'SELECT id FROM t')).map(({ id }) => id));
    for (const one of loads) {
      expect([...one.committed].filter((id) => !there.has(id))).toEqual([]);
      expect([...one.failed.keys()].filter((id) => there.has(id))).toEqual([]);
    }
  }

  /** Kills node 1 under load, at a moment when only some transactions of a group are committed. */
  async function dieBetweenCommits(what: 'proxy' | 'postgres'): Promise<Load> {
    const one = load(1);
    await progress(one, 200);
    expect(await groups(1)).toBeGreaterThan(0);
    const { postgres } = cluster.node(1).pids;
    writeFileSync(join(faults, '1'), `coordinator.group.begun${what === 'postgres' ? ` ${postgres}` : ''}`);
    await waitFor(`the ${what} dies`, async () => (await cluster.status()).nodes[0][what] === 'stopped', PATIENCE);
    return one;
  }

  it(`survive if the ${dies} of their origin dies in the middle of a group commit`, async () => {
    const one = await dieBetweenCommits(dies);
    const other = load(2);
    await progress(other, 50);
    await cluster.dev('start', '1', dies);
    await ready();
    await Promise.all([one.stop(), other.stop()]);
    await expectAll(one, other);
  });

  it(`reach a returning node from ${donor}`, async () => {
    await cluster.dev('kill', '3', 'both');
    const one = load(1);
    await progress(one, 300);
    await one.stop();
    // Without PostgreSQL this node cannot be the donor, but its proxy remains a voter.
    await cluster.dev('kill', silent, 'postgres');
    await cluster.dev('start', '3', 'both');
    await waitFor('node 3 takes writes', () => isReady(cluster, 3), PATIENCE);
    await cluster.dev('start', silent, 'postgres');
    await ready();
    await expectAll(one);
  });

  it.runIf(order === 'strict')('a copy taken in the middle of a group commit finishes the group', async () => {
    const one = await dieBetweenCommits('postgres');
    await cluster.dev('kill', '3', 'both');
    await replaceData(cluster, 3, 1);
    await cluster.dev('start', '3', 'postgres');
    expect(await adopt(cluster, 3)).toContain('a copy of node 1');
    await cluster.dev('start', '1', 'postgres');
    await cluster.dev('start', '3', 'proxy');
    await ready();
    await one.stop();
    await expectAll(one);
  });

  it('a transaction that fails on another node does not abort the rest of its group', async () => {
    const loads = [load(1), load(2)];
    await Promise.all(loads.map((one) => progress(one, 50)));
    // Both nodes insert the same keys at the same time. For each key, exactly one client must succeed.
    const ids = Array.from({ length: 40 }, (_, i) => i);
    const outcomes = await Promise.all(
      ids.map((id) =>
        Promise.allSettled([1, 2].map((node) => query(cluster.node(node).uri, `INSERT INTO t VALUES (${id})`))),
      ),
    );
    for (const [id, both] of outcomes.entries())
      expect([id, both.filter(({ status }) => status === 'fulfilled').length]).toEqual([id, 1]);
    await Promise.all(loads.map((one) => one.stop()));
    // The background load may fail only because a slow node was excluded, never because of another transaction's
    // duplicate key.
    const lost = loads.flatMap(({ failed }) => [...failed.values()]);
    expect(lost.filter((message) => !/^could not commit: |^cannot write: /.test(message))).toEqual([]);
    await expectAll(...loads);
  });
});
