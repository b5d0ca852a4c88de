import { setTimeout as sleep } from 'node:timers/promises';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { measure } from './measure.ts';
import { Pgbench } from './pgbench.ts';
import { aligned } from './report.ts';
import { load, startProxies } from './targets.ts';
import { workload } from './workloads.ts';
import type { WorkloadName } from './workloads.ts';

export interface FailoverOptions {
  readonly workload: WorkloadName;
  readonly clients: number;
  readonly repeats: number;
  readonly scale: number;
  readonly pgbench?: string;
  readonly postgresBin?: string;
}

const NODES = 3;
/** The length of a run, and the time in it at which the node is killed. */
const SECONDS = 4;
const KILL_AFTER_MS = 1000;
/** A killed node has neither processor times nor metrics, and returns with other process IDs. */
const UNOBSERVED = { postgres: [], proxies: [], metrics: () => Promise.resolve([]), drain: () => Promise.resolve() };

/** `npm run bench -- failover`: the longest write on the other nodes while one node's processes are killed. */
export async function failover(options: FailoverOptions): Promise<void> {
  const { clients, repeats, scale, postgresBin } = options;
  const pgbench = await Pgbench.find(options.pgbench);
  const interrupts = new Interrupts();
  const cluster = await startProxies({ nodes: NODES, postgresBin });
  const work = { workload: workload(options.workload), clients, seconds: SECONDS, scale, maxTries: 100 };
  try {
    await load(cluster, pgbench, scale);
    const rows = [['killed', 'median, s', 'longest, s', 'failed']];
    for (const role of ['follower', 'leader']) {
      const longest: number[] = [];
      let failures = 0;
      while (longest.length < repeats) {
        interrupts.check();
        const leader = await cluster.leader();
        const node = role === 'leader' ? leader : (leader % NODES) + 1;
        const ports = cluster.ports.filter((_, index) => index + 1 !== node);
        const others = { ...cluster, ...UNOBSERVED, ports };
        const [{ latency, failed, errors }] = await Promise.all([
          measure(others, pgbench, { ...work, placement: 'spread' }),
          sleep(KILL_AFTER_MS).then(() => cluster.dev('kill', String(node))),
        ]);
        longest.push((latency?.max ?? NaN) / 1000);
        failures += failed + errors.length;
        console.log([`  node ${node}, the ${role}: ${longest.at(-1)?.toFixed(2)} s`, ...errors].join('; '));
        await cluster.dev('start', String(node));
        await cluster.writable();
        await cluster.drain();
      }
      rows.push([role, median(longest).toFixed(2), Math.max(...longest).toFixed(2), String(failures)]);
    }
    console.log(aligned(rows).join('\n'));
  } finally {
    interrupts.end();
    await cluster.stop();
  }
}
