import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { conditions } from './conditions.ts';
import { CpuSnapshot } from './cpu.ts';
import { Interrupts } from './interrupts.ts';
import { measure } from './measure.ts';
import type { Measurement } from './measure.ts';
import { BenchError, Pgbench } from './pgbench.ts';
import { plotPhases } from './plot.ts';
import { markdownReport, ratioToPlain, replaceBetweenMarks, SERIES, textReport } from './report.ts';
import type { Report, Result, Series } from './report.ts';
import { slowDisk } from '../test/support/slow-disk.ts';
import { startStandbys } from './standbys.ts';
import { load, startPlain, startProxies, warmUpSeconds } from './targets.ts';
import type { Target } from './targets.ts';
import { inTwoPhases, workload } from './workloads.ts';
import type { Workload, WorkloadName } from './workloads.ts';

export interface CompareOptions {
  readonly workloads: readonly { readonly name: WorkloadName; readonly clients: readonly number[] }[];
  readonly seconds: number;
  readonly repeats: number;
  readonly scale: number;
  readonly nodes: number;
  readonly maxTries: number;
  /** Seconds of load before the measurements, so that V8 has compiled the proxies' code. */
  readonly warmUp: number;
  readonly pgbench?: string;
  readonly postgresBin?: string;
  readonly json?: string;
  readonly markdown?: string;
  readonly plot?: string;
  /** Whether to also measure one server with prepared transactions, and one with synchronous standbys. */
  readonly baselines?: true;
  /** The delay added to every flush, in milliseconds. */
  readonly slowDisk?: number;
  readonly applySessions?: number;
  readonly workers?: number;
}

interface Targets {
  readonly plain: Target;
  readonly cluster: Target;
  readonly standbys: Target | undefined;
}

/** The warm-up before each workload, which fills the caches of data and plans. */
const WARM_UP_SECONDS = 1;
/** Enough clients to keep all nodes busy at once. */
const WARM_UP_CLIENTS = 24;
const IDLE_SECONDS = 2;

/** Starts a plain server and a cluster, runs the workloads on both, and prints the report. */
export async function compare(options: CompareOptions): Promise<void> {
  const pgbench = await Pgbench.find(options.pgbench);
  const { nodes, scale, seconds, repeats, applySessions, workers } = options;
  const disk = options.slowDisk === undefined ? undefined : await slowDisk(options.slowDisk, options.postgresBin);
  const postgresBin = disk?.postgresBin ?? options.postgresBin;
  const settings = {
    ...(applySessions !== undefined && { apply: { sessions: applySessions } }),
    ...(workers !== undefined && { session: { workers } }),
  };
  const started: Target[] = [];
  const interrupts = new Interrupts();
  try {
    const plain = await startPlain({ postgresBin });
    started.push(plain);
    const on = conditions(plain.version, pgbench.version);
    const cluster = await startProxies({ nodes, postgresBin, settings, env: disk?.env });
    started.push(cluster);
    const standbys = options.baselines === true ? await startStandbys({ nodes, postgresBin }) : undefined;
    if (standbys !== undefined) started.push(standbys);
    for (const target of started) {
      console.log(`loading ${scale * 100_000} rows: ${target.name}`);
      await load(target, pgbench, scale);
      interrupts.check();
    }
    await warmUp(started, pgbench, options, interrupts);
    const idle = await idleCpu(cluster);
    const leader = await cluster.leader();
    const results: Result[] = [];
    try {
      await measureAll({ plain, cluster, standbys }, pgbench, options, interrupts, results);
    } finally {
      // Report the results so far, even after a failure.
      const given = { nodes, scale, seconds, repeats, applySessions, workers, leader, slowDisk: options.slowDisk };
      if (results.length > 0) writeReport({ conditions: on, settings: given, idle, results }, options);
    }
  } finally {
    await Promise.all(started.map((target) => target.stop()));
    disk?.remove();
    interrupts.end();
  }
}

async function measureAll(
  targets: Targets,
  pgbench: Pgbench,
  options: CompareOptions,
  interrupts: Interrupts,
  results: Result[],
): Promise<void> {
  for (const { name, clients: crowds } of options.workloads) {
    for (const clients of crowds) {
      const result = await measureOne(targets, pgbench, { ...options, name, clients }, interrupts);
      results.push(result);
      const ratios = (['one', 'spread'] as const).map((series) => ratioToPlain(result, series)?.toFixed(2) ?? '–');
      console.log(`${name}, ${clients} clients: ratio ${ratios[0]} on one node, ${ratios[1]} on all`);
    }
  }
}

async function warmUp(
  targets: readonly Target[],
  pgbench: Pgbench,
  { warmUp, scale, maxTries }: CompareOptions,
  interrupts: Interrupts,
): Promise<void> {
  console.log('warming up');
  for (const target of targets) {
    const run = { placement: 'spread', seconds: warmUpSeconds(target, warmUp), scale, maxTries } as const;
    // Many clients commit in few groups, so the code for decisions would stay cold. One client on each node causes the
    // most decisions.
    const crowds = target.proxies.length > 0 ? [target.proxies.length, WARM_UP_CLIENTS] : [WARM_UP_CLIENTS];
    for (const clients of crowds) {
      interrupts.check();
      await measure(target, pgbench, { ...run, clients, workload: workload('update') });
    }
  }
}

/** Measures one workload. Each repeat runs every series once, so that a temporary slowdown affects all series. */
async function measureOne(
  targets: Targets,
  pgbench: Pgbench,
  options: CompareOptions & { name: WorkloadName; clients: number },
  interrupts: Interrupts,
): Promise<Result> {
  const { name, clients, seconds, scale, maxTries, repeats, nodes } = options;
  const { plain, standbys, cluster } = targets;
  const work = workload(name);
  const all: Record<Series, readonly [Target | undefined, Workload | undefined]> = {
    plain: [plain, work],
    'two-phase': [plain, options.baselines === true ? inTwoPhases(work) : undefined],
    standbys: [standbys, work.writes ? work : undefined],
    one: [cluster, work],
    spread: [cluster, clients >= nodes ? work : undefined],
  };
  const chosen = SERIES.flatMap((series) => {
    const [target, workload] = all[series];
    if (target === undefined || workload === undefined) return [];
    const placement = series === 'spread' ? 'spread' : 'one';
    const run = async (length: number): Promise<Measurement> => {
      interrupts.check();
      return await measure(target, pgbench, { workload, placement, clients, seconds: length, scale, maxTries });
    };
    return [{ series, run, runs: [] as Measurement[] }];
  });
  for (const { run } of chosen) await run(WARM_UP_SECONDS);
  for (let repeat = 0; repeat < repeats; repeat++) for (const { run, runs } of chosen) runs.push(await run(seconds));
  return { workload: name, clients, series: Object.fromEntries(chosen.map(({ series, runs }) => [series, runs])) };
}

/** Measures the processor time that an idle cluster spends on heartbeats, decoders and samples. */
async function idleCpu(cluster: Target): Promise<Report['idle']> {
  const before = CpuSnapshot.take();
  await sleep(IDLE_SECONDS * 1000);
  const after = CpuSnapshot.take();
  if (before === undefined || after === undefined) return undefined;
  const used = (pids: readonly number[]): number => (1e6 * (after.family(pids) - before.family(pids))) / IDLE_SECONDS;
  return { postgres: used(cluster.postgres), proxies: used(cluster.proxies) };
}

function writeReport(report: Report, { json, markdown, plot }: CompareOptions): void {
  console.log(`\n${textReport(report)}`);
  if (json !== undefined) writeFileSync(json, `${JSON.stringify(report, null, 1)}\n`);
  if (plot !== undefined) writeFileSync(plot, plotPhases(report.results));
  if (markdown === undefined) return;
  const text = markdownReport(report);
  if (!existsSync(markdown)) return writeFileSync(markdown, `${text}\n`);
  const replaced = replaceBetweenMarks(readFileSync(markdown, 'utf8'), text);
  if (replaced === undefined) throw new BenchError(`${markdown} has no marks for the table to go between`);
  writeFileSync(markdown, replaced);
}
