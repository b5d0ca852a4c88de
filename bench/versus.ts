import { join, resolve } from 'node:path';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { measure } from './measure.ts';
import type { Measurement } from './measure.ts';
import { Pgbench } from './pgbench.ts';
import { aligned } from './report.ts';
import { load, startProxies } from './targets.ts';
import type { Target } from './targets.ts';
import { workload } from './workloads.ts';
import type { WorkloadName } from './workloads.ts';

export interface VersusOptions {
  /** A directory with another commit of this project, installed and built. */
  readonly checkout: string;
  readonly workload: WorkloadName;
  readonly clients: readonly number[];
  readonly seconds: number;
  readonly repeats: number;
  readonly scale: number;
  readonly warmUp: number;
  readonly pgbench?: string;
  readonly postgresBin?: string;
}

type Pair = readonly [ours: Measurement, theirs: Measurement];

const NODES = 3;
const MAX_TRIES = 1000;
const HEADER = [
  'clients',
  'tps',
  'other tps',
  'ratio',
  'retries for a commit',
  'other retries',
  'failed',
  'other failed',
];

/** `npm run bench -- versus`: measures clusters of this build and of another alternately, with clients on all nodes. */
export async function versus(options: VersusOptions): Promise<void> {
  const { checkout, scale, postgresBin } = options;
  const pgbench = await Pgbench.find(options.pgbench);
  const interrupts = new Interrupts();
  const started: Target[] = [];
  const run = (target: Target, clients: number, seconds: number): Promise<Measurement> => {
    interrupts.check();
    const work = { workload: workload(options.workload), clients, seconds, scale, maxTries: MAX_TRIES };
    return measure(target, pgbench, { ...work, placement: 'spread' });
  };
  try {
    started.push(await startProxies({ nodes: NODES, postgresBin, main: join(resolve(checkout), 'dist/main.js') }));
    started.push(await startProxies({ nodes: NODES, postgresBin }));
    for (const target of started) {
      await load(target, pgbench, scale);
      await run(target, Math.max(...options.clients), options.warmUp);
    }
    const [theirs, ours] = started;
    const rows = [HEADER];
    for (const clients of options.clients) {
      const pairs: Pair[] = [];
      while (pairs.length < options.repeats)
        pairs.push([await run(ours, clients, options.seconds), await run(theirs, clients, options.seconds)]);
      rows.push([String(clients), ...summarise(pairs)]);
    }
    console.log(aligned(rows).join('\n'));
  } finally {
    await Promise.all(started.map((target) => target.stop()));
    interrupts.end();
  }
}

function summarise(pairs: readonly Pair[]): string[] {
  const sides = [pairs.map(([ours]) => ours), pairs.map(([, theirs]) => theirs)];
  return [
    ...sides.map((runs) => median(runs.map(({ tps }) => tps)).toFixed(0)),
    median(pairs.map(([ours, theirs]) => ours.tps / theirs.tps)).toFixed(2),
    ...sides.map((runs) => median(runs.map(({ retries, transactions }) => retries / transactions)).toFixed(2)),
    ...sides.map((runs) => String(runs.reduce((sum, { failed }) => sum + failed, 0))),
  ];
}
