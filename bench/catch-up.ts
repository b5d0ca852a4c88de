import { median } from './latency.ts';
import { Interrupts } from './interrupts.ts';
import { Pgbench } from './pgbench.ts';
import { load, startProxies } from './targets.ts';
import { workload } from './workloads.ts';

export interface CatchUpOptions {
  readonly clients: number;
  /** The duration of the node's absence. */
  readonly seconds: number;
  readonly repeats: number;
  readonly scale: number;
  readonly pgbench?: string;
  readonly postgresBin?: string;
}

const NODES = 3;

/**
 * Measures a returning node's catch-up rate relative to the original write rate. The time includes the proxy's start.
 */
export async function catchUp({ clients, seconds, repeats, scale, ...programs }: CatchUpOptions): Promise<void> {
  const pgbench = await Pgbench.find(programs.pgbench);
  const interrupts = new Interrupts();
  const cluster = await startProxies({ nodes: NODES, postgresBin: programs.postgresBin });
  try {
    await load(cluster, pgbench, scale);
    const run = { workload: workload('update'), port: cluster.ports[0], clients, seconds, scale, maxTries: 1 };
    const ratios: number[] = [];
    for (let i = 0; i < repeats; i++) {
      interrupts.check();
      await cluster.dev('kill', String(NODES), 'proxy');
      const { transactions } = await pgbench.measure(run);
      const begun = performance.now();
      await cluster.dev('start', String(NODES), 'proxy');
      await cluster.writable();
      const took = (performance.now() - begun) / 1000;
      ratios.push(seconds / took);
      console.log(`  ${transactions} updates of ${seconds} s: back after ${took.toFixed(1)} s`);
    }
    console.log(`a node catches up at ${median(ratios).toFixed(1)} times the rate of the writes that it missed`);
  } finally {
    interrupts.end();
    await cluster.stop();
  }
}
