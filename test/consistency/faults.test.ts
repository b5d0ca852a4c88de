import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { formatReport } from '../../src/cli/verify/report.ts';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { later, Nemesis } from '../faults/nemesis.ts';
import { Rng } from '../sim/rng.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { WriteProbe } from '../support/ready.ts';
import { numberFrom, seedFrom } from '../support/seed.ts';
import { waitFor } from '../support/wait-for.ts';
import type { Level } from './levels.ts';
import { runWorkloads, type RunResult } from './run.ts';
import type { Target } from './session.ts';
import { ascendingIds } from './workloads/ascending-ids.ts';
import { foreignKeys } from './workloads/foreign-key.ts';
import { listAppend } from './workloads/list-append.ts';
import { monotonic } from './workloads/monotonic.ts';
import { bank, counters, uniqueRace, writeSkew } from './workloads/small.ts';
import { withoutLease } from '../support/running-cluster.ts';
import { openClient } from '../support/clients.ts';

/**
 * PGMM_CONSISTENCY_SEED chooses the transactions and faults. PGMM_CONSISTENCY_ROUNDS is the number of faults at each
 * isolation level.
 */
const SEED = seedFrom('PGMM_CONSISTENCY_SEED');
const ROUNDS = numberFrom('PGMM_CONSISTENCY_ROUNDS', 4);
const LEVELS: readonly Level[] = ['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE'];
const NODES = [1, 2, 3];
/** Each workload has one session on each node. */
const SESSIONS = NODES.length;
/** The milliseconds that the cluster may take to recover from a fault on a slow machine. */
const HEAL_TIMEOUT = 120_000;

const KINDS = [
  listAppend('local'),
  listAppend('strict'),
  bank,
  writeSkew(true),
  counters,
  monotonic,
  ascendingIds,
  uniqueRace,
  foreignKeys,
];

/** A deliberate corruption for each workload, and the kind of finding that the workload must report. */
const PLANTED: Record<string, readonly [sql: string, kind: string]> = {
  'list-append': ['UPDATE list_append_local SET items = items[2:]', 'lost-append'],
  'list-append, strict': ['UPDATE list_append_strict SET items = items || items[1]', 'duplicate-elements'],
  bank: ['UPDATE bank SET balance = balance + 1 WHERE id = 1', 'wrong-sum'],
  monotonic: ['UPDATE monotonic SET n = -1', 'wrong-count'],
  'ascending ids': ['INSERT INTO ascending_ids OVERRIDING SYSTEM VALUE TABLE ascending_ids', 'repeated-id'],
  'unique race': ['DELETE FROM unique_race', 'lost-insert'],
  'foreign-key race': ['DELETE FROM fk_no_action_parent; INSERT INTO fk_no_action_child VALUES (-1, 1, 1)', 'orphan'],
};

describe(`consistency under faults, seed ${SEED}`, () => {
  let cluster: TestCluster;
  let probe: WriteProbe;
  let target: Target;
  let last: RunResult[] = [];
  /** The outcomes that were queried afterwards because clients had received none, summed over all levels. */
  const resolved = { committed: 0, aborted: 0 };

  beforeAll(async () => {
    cluster = await (await startCluster({ defaultTimers: true })).ready();
    probe = await WriteProbe.create(cluster);
    target = {
      name: 'cluster',
      // The clients of node 3 do not use the write lease, so that both modes run together under the faults.
      uris: () => NODES.map((node) => (node === 3 ? withoutLease : String)(cluster.node(node).uri)),
      reportsOutcomes: true,
      order: 'strict',
    };
  });
  afterAll(() => cluster.stop());

  async function faults(nemesis: Nemesis, rng: Rng): Promise<void> {
    for (let round = 1; round <= ROUNDS; round++) {
      const fault = nemesis.draw();
      console.log(`${round}: ${fault.kind}, node ${fault.nodes.join()}`);
      await fault.begin();
      await later(rng.between(500, 3500));
      await fault.end();
      await waitFor(`all nodes take writes after "${fault.kind}"`, () => probe.commitOn(NODES), {
        timeoutMs: HEAL_TIMEOUT,
      });
    }
  }

  it.each(LEVELS)('all workloads in %s', { timeout: 180_000 + ROUNDS * 150_000 }, async (level) => {
    // The faults have their own generator, so that they depend only on the seed.
    const rng = new Rng(SEED * 2 + LEVELS.indexOf(level));
    const during = () => faults(new Nemesis(cluster, rng), rng);
    last = await runWorkloads(target, KINDS, {
      level,
      seed: SEED,
      seconds: 0,
      sessions: SESSIONS,
      losses: true,
      during,
    });
    for (const { line } of last) console.log(line);
    expect(last.flatMap(({ name, forbidden }) => forbidden.map((one) => ({ name, ...one })))).toEqual([]);
    expect(last.filter(({ transactions }) => transactions === 0)).toEqual([]);
    for (const { settled } of last) {
      resolved.committed += settled.committed;
      resolved.aborted += settled.aborted;
    }
    const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 60_000 });
    expect(report.same ? [] : formatReport(report)).toEqual([]);
  });

  it('has resolved unknown outcomes both as committed and as aborted', () => {
    expect(resolved.committed).toBeGreaterThan(0);
    expect(resolved.aborted).toBeGreaterThan(0);
  });

  it('detects a deliberate corruption of one node after the faults', async () => {
    const client = await openClient(cluster.node(2).postgresUri);
    const found: Record<string, string[]> = {};
    try {
      await client.query('SET session_replication_role = replica');
      for (const { name, again } of last) {
        if (!(name in PLANTED)) continue;
        await client.query('BEGIN');
        await client.query(PLANTED[name][0]);
        found[name] = [...new Set((await again([client])).map(({ kind }) => kind))];
        // The corruption is never committed, so no other session sees it.
        await client.query('ROLLBACK');
      }
    } finally {
      await client.end();
    }
    for (const [name, [, kind]] of Object.entries(PLANTED)) expect(found[name]).toContain(kind);
  });
});
