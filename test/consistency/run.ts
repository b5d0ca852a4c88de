import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { Rng } from '../sim/rng.ts';
import { waitFor } from '../support/wait-for.ts';
import { countKinds } from './checker/check.ts';
import { settleDoubts, type Settled } from './doubts.ts';
import type { Level } from './levels.ts';
import { Session, type Target } from './session.ts';
import type { Finding, Workload, WorkloadKind } from './workloads/workload.ts';
import { openClient } from '../support/clients.ts';

/** Milliseconds after which a workload that commits nothing is given up. */
const MOST_OVERTIME = 60_000;

export interface RunOptions {
  readonly level: Level;
  readonly seed: number;
  /** The minimum duration. A workload also continues until `hasDoneEnough` is true for one of its sessions. */
  readonly seconds: number;
  /** The number of sessions of each workload, which are spread over the nodes. */
  readonly sessions?: number;
  /** Whether clients lose their connections in the middle of a COMMIT now and then. */
  readonly losses?: boolean;
  /** A concurrent activity, such as injecting faults. The sessions continue until it ends. */
  readonly during?: () => Promise<void>;
}

export interface RunResult {
  readonly name: string;
  /** A one-line summary for the test's output. */
  readonly line: string;
  readonly forbidden: readonly Finding[];
  readonly transactions: number;
  /** The sum of `Session.failures` over the sessions. */
  readonly failures: Readonly<Record<string, number>>;
  /** The numbers of unknown outcomes that were later resolved as committed and as aborted. */
  readonly settled: Pick<Settled, 'committed' | 'aborted'>;
  /** Checks the nodes again, and returns the forbidden findings. */
  readonly again: (nodes: readonly pg.Client[]) => Promise<readonly Finding[]>;
}

interface Running {
  readonly kind: WorkloadKind;
  readonly workload: Workload;
  readonly sessions: readonly Session[];
}

/** Runs a workload on new tables. Returns the findings that the isolation level forbids, and statistics. */
export async function runWorkload(target: Target, kind: WorkloadKind, options: RunOptions): Promise<RunResult> {
  return (await runWorkloads(target, [kind], options))[0];
}

/** Runs several workloads concurrently, each on its own tables. */
export async function runWorkloads(
  target: Target,
  kinds: readonly WorkloadKind[],
  options: RunOptions,
): Promise<RunResult[]> {
  await prepare(target, kinds);
  const running = kinds.map((kind) => start(target, kind, options));
  await work(running, options);
  const nodes = await Promise.all(target.uris().map(connect));
  try {
    await fence(nodes);
    const results = [];
    for (const one of running) results.push(await finish(one, nodes, target, options));
    return results;
  } finally {
    await Promise.all(nodes.map((node) => node.end()));
  }
}

function start(target: Target, kind: WorkloadKind, { level, seed, losses, sessions = 6 }: RunOptions): Running {
  const nodes = target.uris().length;
  const session = (_: unknown, i: number) =>
    new Session(target, {
      node: 1 + (i % nodes),
      level,
      remoteApply: kind.remoteApply === true,
      losses: losses === true ? new Rng(seed * 1000 + i) : undefined,
    });
  return { kind, workload: kind.create(), sessions: Array.from({ length: sessions }, session) };
}

async function work(running: readonly Running[], { seed, seconds, during }: RunOptions): Promise<void> {
  const earliest = performance.now() + seconds * 1000;
  let end = Infinity;
  const isOver = (sessions: readonly Session[]): boolean =>
    performance.now() >= end + (sessions.some((one) => one.hasDoneEnough) ? 0 : MOST_OVERTIME);
  const all = running.flatMap(({ kind: { pauseMs }, workload, sessions }, which) =>
    sessions.map(async (session, i) => {
      const rng = new Rng(seed * 1000 + which * 100 + i);
      while (!isOver(sessions)) {
        await workload.step(session, rng);
        const next = pauseMs === undefined ? 0 : performance.now() + rng.below(2 * pauseMs);
        while (performance.now() < Math.min(next, end)) await sleep(50);
      }
      await session.end();
    }),
  );
  try {
    await during?.();
  } finally {
    end = Math.max(earliest, performance.now());
    await Promise.all(all);
  }
}

async function finish(
  { kind, workload, sessions }: Running,
  nodes: readonly pg.Client[],
  target: Target,
  { level, seed }: RunOptions,
): Promise<RunResult> {
  const sum = (of: (session: Session) => number) => sessions.reduce((total, one) => total + of(one), 0);
  const settled = await settleDoubts(
    nodes,
    sessions.flatMap(({ doubts }) => doubts),
  );
  const { reads, findings } = await workload.finish(nodes);
  const transactions = sum((one) => one.transactions);
  const unknown = sum((one) => one.unknown);
  const failures: Record<string, number> = {};
  for (const one of sessions)
    for (const [code, n] of Object.entries(one.failures)) failures[code] = (failures[code] ?? 0) + n;
  const forbids = (finding: Finding) => kind.forbids(finding.kind, level, target.order);
  return {
    name: kind.name,
    transactions,
    failures,
    settled,
    line:
      `${kind.name}, ${level}, ${target.name}, seed ${seed}: ${transactions} committed, ${reads} reads, ` +
      (unknown === 0
        ? ''
        : `${unknown} unknown (${settled.committed} committed, ${settled.aborted} aborted as asked), `) +
      `failures ${JSON.stringify(failures)}, anomalies ${JSON.stringify(countKinds(findings))}`,
    forbidden: [...settled.findings, ...findings.filter(forbids)],
    again: async (clients) => (await workload.finish(clients)).findings.filter(forbids),
  };
}

async function prepare(target: Target, kinds: readonly WorkloadKind[]): Promise<void> {
  const client = await connect(target.uris()[0]);
  await client.query('SET synchronous_commit = remote_apply');
  for (const { schema } of kinds) {
    for (const sql of schema) {
      const table = /^CREATE TABLE (\w+) \(/.exec(sql)?.[1];
      if (table !== undefined) await client.query(`DROP TABLE IF EXISTS ${table} CASCADE`);
    }
    for (const sql of schema) await client.query(sql);
  }
  await client.end();
}

/**
 * Waits until every node has committed all decided transactions. A new write follows them in the log, so a node that
 * shows this write to a strict read has all of them.
 */
async function fence(nodes: readonly pg.Client[]): Promise<void> {
  const run = randomUUID();
  await nodes[0].query('CREATE TABLE IF NOT EXISTS fence (run text)');
  await nodes[0].query('INSERT INTO fence VALUES ($1)', [run]);
  for (const node of nodes) await node.query('SET multimaster.read_level = strict');
  for (const [i, node] of nodes.entries()) {
    const count = async () => (await node.query('SELECT FROM fence WHERE run = $1', [run])).rowCount;
    await waitFor(`node ${i + 1} has all that was decided`, async () => (await count()) === 1);
  }
}

async function connect(connectionString: string): Promise<pg.Client> {
  return await openClient(connectionString);
}
