import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { measure } from './measure.ts';
import type { MeasureOptions, Measurement } from './measure.ts';
import { Pgbench } from './pgbench.ts';
import { aligned } from './report.ts';
import { load, startProxies } from './targets.ts';
import { workload } from './workloads.ts';
import type { WorkloadName } from './workloads.ts';

export interface ContentionOptions {
  readonly workloads: readonly WorkloadName[];
  readonly clients: number;
  readonly seconds: number;
  readonly repeats: number;
  readonly scale: number;
  readonly warmUp: number;
  readonly pgbench?: string;
  readonly postgresBin?: string;
}

const WITHOUT_LEASE = '-c multimaster.write_lease=off';

/** The first is the base of the ratios. */
const SETUPS: readonly (Pick<MeasureOptions, 'placement' | 'options'> & { readonly name: string })[] = [
  { name: 'one node', placement: 'one' },
  { name: 'all nodes', placement: 'spread' },
  { name: 'all nodes, no lease', placement: 'spread', options: WITHOUT_LEASE },
];

/** `npm run bench -- contention`: clients that never retry, with and without the write lease. */
export async function contention(options: ContentionOptions): Promise<void> {
  const { clients, scale, postgresBin } = options;
  const pgbench = await Pgbench.find(options.pgbench);
  const interrupts = new Interrupts();
  const cluster = await startProxies({ nodes: 3, postgresBin });
  const run = (name: WorkloadName, setup: (typeof SETUPS)[number], seconds: number): Promise<Measurement> => {
    interrupts.check();
    return measure(cluster, pgbench, { ...setup, workload: workload(name), clients, seconds, scale, maxTries: 1 });
  };
  try {
    await load(cluster, pgbench, scale);
    await run('tpcb', SETUPS[1], options.warmUp);
    const rows = [['workload', 'on', 'tps', 'ratio', 'failed, %']];
    for (const name of options.workloads) {
      const runs = SETUPS.map((): Measurement[] => []);
      for (let round = 0; round < options.repeats; round++)
        for (const [at, setup] of SETUPS.entries()) runs[at].push(await run(name, setup, options.seconds));
      rows.push(...SETUPS.map((setup, at) => [name, setup.name, ...summarise(runs[at], runs[0])]));
      for (const error of new Set(runs.flat().flatMap(({ errors }) => errors))) console.error(`${name}: ${error}`);
    }
    console.log(aligned(rows).join('\n'));
  } finally {
    await cluster.stop();
    interrupts.end();
  }
}

function summarise(runs: readonly Measurement[], base: readonly Measurement[]): string[] {
  const failed = runs.reduce((sum, run) => sum + run.failed, 0);
  const committed = runs.reduce((sum, run) => sum + run.transactions, 0);
  return [
    median(runs.map(({ tps }) => tps)).toFixed(0),
    median(runs.map(({ tps }, round) => tps / base[round].tps)).toFixed(2),
    failed === 0 ? '0' : ((100 * failed) / (failed + committed)).toFixed(2),
  ];
}
