import { Interrupts } from './interrupts.ts';
import { measure } from './measure.ts';
import { BenchError, Pgbench } from './pgbench.ts';
import { aligned } from './report.ts';
import { load, startProxies } from './targets.ts';
import type { Target } from './targets.ts';
import { workload } from './workloads.ts';

export interface TripsOptions {
  /** The delay of each one-way trip, in milliseconds. */
  readonly delay: number;
  readonly seconds: number;
  readonly pgbench?: string;
  readonly postgresBin?: string;
}

const NODES = 3;
const SCALE = 1;
const COMMIT_LEVELS = ['on', 'local'];

/** `npm run bench -- trips`: the time that a network delay adds to one client's UPDATE, in units of that delay. */
export async function trips({ delay, seconds, postgresBin, pgbench: program }: TripsOptions): Promise<void> {
  const pgbench = await Pgbench.find(program);
  const interrupts = new Interrupts();
  const cluster = await startProxies({
    nodes: NODES,
    postgresBin,
    relays: true,
    settings: { election: { follow_writer: '0s' } },
  });
  const medianMs = async (node: number, level: string): Promise<number> => {
    interrupts.check();
    const target: Target = { ...cluster, ports: [cluster.ports[node - 1]] };
    const work = { workload: workload('update'), clients: 1, seconds, scale: SCALE, maxTries: 1 };
    const options = `-c synchronous_commit=${level}`;
    const { latency, errors } = await measure(target, pgbench, { ...work, options, placement: 'one' });
    if (latency === undefined) throw new BenchError(['no UPDATE was committed', ...errors].join('; '));
    return latency.p50;
  };
  try {
    await load(cluster, pgbench, SCALE);
    const leader = await cluster.leader();
    const origins = Object.entries({ leader, follower: (leader % NODES) + 1 });
    const cases = origins.flatMap(([role, node]) => COMMIT_LEVELS.map((level) => ({ role, node, level })));
    const undelayed: number[] = [];
    for (const { node, level } of cases) undelayed.push(await medianMs(node, level));
    for (let node = 1; node <= NODES; node++) await cluster.dev('delay', String(node), String(delay));
    const rows = [['origin', 'synchronous_commit', 'ms', 'delayed, ms', 'trips']];
    for (const [at, { role, node, level }] of cases.entries()) {
      const delayed = await medianMs(node, level);
      const figures = [undelayed[at], delayed, (delayed - undelayed[at]) / delay];
      rows.push([role, level, ...figures.map((figure) => figure.toFixed(1))]);
    }
    if ((await cluster.leader()) !== leader) throw new BenchError('the leader has changed: use a shorter --delay');
    console.log(aligned(rows).join('\n'));
  } finally {
    interrupts.end();
    await cluster.stop();
  }
}
