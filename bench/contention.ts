import { join, resolve } from 'node:path';
import { BLOCK_TABLES, isBlockName, measureBlocks } from './blocks.ts';
import type { BlockName, BlockResult } from './blocks.ts';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { measure } from './measure.ts';
import type { MeasureOptions } from './measure.ts';
import { Pgbench } from './pgbench.ts';
import { aligned } from './report.ts';
import { executeOn, load, startProxies } from './targets.ts';
import type { Target } from './targets.ts';
import { workload } from './workloads.ts';
import type { WorkloadName } from './workloads.ts';

type Name = WorkloadName | BlockName;

export interface ContentionOptions {
  readonly workloads: readonly Name[];
  readonly clients: number;
  readonly seconds: number;
  readonly repeats: number;
  readonly scale: number;
  readonly warmUp: number;
  readonly leaseOnly?: boolean;
  /** A directory with another commit of this project, installed and built. */
  readonly versus?: string;
  readonly pgbench?: string;
  readonly postgresBin?: string;
}

const WITHOUT_LEASE = '-c multimaster.write_lease=off';

interface Setup extends Pick<MeasureOptions, 'placement' | 'options'> {
  readonly name: string;
  readonly cluster: Target;
}

const HEADER = [
  'workload',
  'on',
  'tps',
  'ratio',
  'median, ms',
  'ratio',
  'commits',
  'failed',
  'failed, %',
  'jobs twice',
  'by node',
];

/** Returns the setups to compare. Ratios are relative to the first. */
function setupsOf(cluster: Target, otherBuild: Target | undefined, { leaseOnly }: ContentionOptions): Setup[] {
  const spread: Setup = { name: 'all nodes', placement: 'spread', cluster };
  if (otherBuild !== undefined) return [{ ...spread, name: 'all nodes, other build', cluster: otherBuild }, spread];
  const withLease: Setup[] = [{ name: 'one node', placement: 'one', cluster }, spread];
  return leaseOnly === true
    ? withLease
    : [...withLease, { ...spread, name: 'all nodes, no lease', options: WITHOUT_LEASE }];
}

/** `npm run bench -- contention`: clients that never retry, with and without the write lease. */
export async function contention(options: ContentionOptions): Promise<void> {
  const { clients, scale, postgresBin, versus } = options;
  const pgbench = await Pgbench.find(options.pgbench);
  const interrupts = new Interrupts();
  const clusters: Target[] = [];
  const run = async (name: Name, { cluster, ...setup }: Omit<Setup, 'name'>, seconds: number): Promise<BlockResult> => {
    interrupts.check();
    if (!isBlockName(name))
      return measure(cluster, pgbench, { ...setup, workload: workload(name), clients, seconds, scale, maxTries: 1 });
    const ports = setup.placement === 'one' ? cluster.ports.slice(0, 1) : cluster.ports;
    const result = await measureBlocks(name, { ports, clients, seconds, options: setup.options });
    await cluster.drain();
    return result;
  };
  try {
    clusters.push(await startProxies({ nodes: 3, postgresBin }));
    if (versus !== undefined)
      clusters.push(await startProxies({ nodes: 3, postgresBin, main: join(resolve(versus), 'dist/main.js') }));
    for (const cluster of clusters) {
      await executeOn(cluster, [BLOCK_TABLES]);
      await load(cluster, pgbench, scale);
      await run('tpcb', { cluster, placement: 'spread' }, options.warmUp);
    }
    const setups = setupsOf(clusters[0], clusters.at(1), options);
    const rows = [HEADER];
    for (const name of options.workloads) {
      const runs = setups.map((): BlockResult[] => []);
      for (let round = 0; round < options.repeats; round++)
        for (const [at, setup] of setups.entries()) runs[at].push(await run(name, setup, options.seconds));
      rows.push(...setups.map((setup, at) => [name, setup.name, ...summarise(runs[at], runs[0])]));
      for (const error of new Set(runs.flat().flatMap(({ errors }) => errors))) console.error(`${name}: ${error}`);
    }
    console.log(aligned(rows).join('\n'));
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.stop()));
    interrupts.end();
  }
}

function summarise(runs: readonly BlockResult[], base: readonly BlockResult[]): string[] {
  const failed = runs.reduce((sum, run) => sum + run.failed, 0);
  const committed = runs.reduce((sum, run) => sum + run.transactions, 0);
  const p50 = ({ latency }: BlockResult): number => latency?.p50 ?? NaN;
  const twice = runs.flatMap((run) => run.twice ?? []);
  return [
    median(runs.map(({ tps }) => tps)).toFixed(1),
    median(runs.map(({ tps }, round) => tps / base[round].tps)).toFixed(2),
    median(runs.map(p50)).toFixed(1),
    median(runs.map((run, round) => p50(run) / p50(base[round]))).toFixed(2),
    String(committed),
    String(failed),
    failed === 0 ? '0' : ((100 * failed) / (failed + committed)).toFixed(2),
    twice.length === 0 ? '' : String(twice.reduce((sum, count) => sum + count)),
    runs[0].byNode?.map((_, at) => runs.reduce((sum, { byNode }) => sum + (byNode?.[at] ?? 0), 0)).join('/') ?? '',
  ];
}
