import { execFile } from 'node:child_process';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import { slowDisk } from '../test/support/slow-disk.ts';
import { startMariaDb, type MariaDb } from './galera.ts';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { BenchError } from './pgbench.ts';
import { startPgpool } from './pgpool.ts';
import { aligned } from './report.ts';
import { SlowNetwork } from './slow-network.ts';
import { startStandbys } from './standbys.ts';
import { startPlain, startProxies } from './targets.ts';
import type { Target, TargetOptions } from './targets.ts';

export interface SysbenchOptions {
  readonly seconds: number;
  readonly repeats: number;
  readonly warmUp: number;
  readonly galera?: true;
  readonly pgpool?: true;
  /** The milliseconds that are added to each flush, and to each round trip between nodes. */
  readonly latency?: number;
  /** A directory with another commit of this project, installed and built. */
  readonly versus?: string;
  readonly postgresBin?: string;
}

/** A database that sysbench can connect to. */
interface System {
  readonly name: string;
  readonly connection: readonly string[];
  /** The single server that this system is compared with. */
  readonly baseline?: System;
  /** Whether the system compiles its code as it runs, and so needs a long warm-up. */
  readonly hasProxies?: boolean;
  beforeRun?(): Promise<unknown>;
  stop(): Promise<void>;
}

const NODES = 3;
/** Generated keys would have gaps in a cluster, so that an UPDATE would often find no row. */
const TABLES = ['--auto-inc=off', '--tables=2', '--table-size=25000', '--rand-type=uniform'];
const WORKS = [
  ['oltp_update_non_index', 32],
  ['oltp_update_non_index', 1],
  ['oltp_read_write', 16],
] as const;

/**
 * `npm run bench -- sysbench`: compares each kind of cluster with a single server of the same database system. All
 * clients use one node.
 */
export async function sysbench(options: SysbenchOptions): Promise<void> {
  const { seconds, repeats, warmUp, latency } = options;
  const disk = latency === undefined ? undefined : await slowDisk(latency, options.postgresBin);
  const network = latency === undefined ? undefined : new SlowNetwork(latency);
  const env = disk && network && { LD_PRELOAD: [disk.env['LD_PRELOAD'], network.library].join(':') };
  const target = { nodes: NODES, postgresBin: disk?.postgresBin ?? options.postgresBin, env, network };
  const interrupts = new Interrupts();
  const systems: System[] = [];
  const run = async (system: System, [test, clients]: (typeof WORKS)[number], time: number): Promise<number> => {
    interrupts.check();
    await system.beforeRun?.();
    const report = await call(system, [test, `--threads=${clients}`, `--time=${time}`, 'run']);
    return Number(/transactions: +\d+ +\(([\d.]+) per sec/.exec(report)?.[1]);
  };
  try {
    for await (const system of startSystems(target, options)) systems.push(system);
    for (const system of systems) {
      for (const step of ['cleanup', 'prepare']) await call(system, ['oltp_read_write', step]);
      for (const work of WORKS.slice(1)) await run(system, work, system.hasProxies === true ? warmUp : 1);
    }
    const rows = [['test', 'clients', ...systems.map(({ name }) => name)]];
    for (const work of WORKS) {
      const rates = systems.map((): number[] => []);
      for (let round = 0; round < repeats; round++)
        for (const [at, system] of systems.entries()) rates[at].push(await run(system, work, seconds));
      const cells = systems.map(({ baseline }, at) =>
        describe(rates[at], baseline && rates[systems.indexOf(baseline)]),
      );
      rows.push([work[0], String(work[1]), ...cells]);
    }
    console.log(aligned(rows).join('\n'));
  } finally {
    interrupts.end();
    for (const system of systems) await system.stop();
    network?.remove();
    disk?.remove();
  }
}

async function* startSystems(
  target: TargetOptions,
  { galera, pgpool, versus }: SysbenchOptions,
): AsyncGenerator<System> {
  const baseline = postgres('PostgreSQL', await startPlain(target));
  yield baseline;
  yield { ...postgres('standbys', await startStandbys(target)), baseline };
  yield { ...postgres('cluster', await startProxies(target)), baseline };
  if (versus !== undefined)
    yield { ...postgres('other', await startProxies({ ...target, main: resolve(versus, 'dist/main.js') })), baseline };
  if (pgpool === true) yield { ...postgres('pgpool-II', await startPgpool(target)), baseline };
  if (galera !== true) return;
  const single = mariaDb('MariaDB', await startMariaDb({ ...target, nodes: 1 }));
  yield single;
  const server = await startMariaDb(target);
  for (const [name, mask] of Object.entries({ Galera: 0, wsrep_sync_wait: 7 })) {
    const beforeRun = (): Promise<string> => server.execute(`SET GLOBAL wsrep_sync_wait = ${mask}`);
    yield { ...mariaDb(name, server), baseline: single, beforeRun };
  }
}

/** The median rate, and the median of its ratios to the baseline's rate in the same round. */
function describe(rates: readonly number[], baseline: readonly number[] | undefined): string {
  const rate = median(rates).toFixed(0);
  return baseline === undefined ? rate : `${rate} (${median(rates.map((one, at) => one / baseline[at])).toFixed(2)})`;
}

function postgres(name: string, target: Pick<Target, 'ports' | 'proxies' | 'stop'>): System {
  const connection = ['--db-driver=pgsql', '--pgsql-host=127.0.0.1', `--pgsql-port=${target.ports[0]}`];
  connection.push('--pgsql-user=postgres', '--pgsql-db=postgres');
  return { name, connection, hasProxies: target.proxies.length > 0, stop: () => target.stop() };
}

function mariaDb(name: string, server: MariaDb): System {
  const connection = ['--db-driver=mysql', '--mysql-host=127.0.0.1', `--mysql-port=${server.port}`];
  connection.push('--mysql-user=root', '--mysql-db=test');
  return { name, connection, stop: () => server.stop() };
}

async function call({ name, connection }: System, words: readonly string[]): Promise<string> {
  try {
    return (await promisify(execFile)('sysbench', [...connection, ...TABLES, ...words])).stdout;
  } catch (error) {
    const { message, stdout = '' } = error as Error & { stdout?: string };
    throw new BenchError(`sysbench failed on ${name}: ${message}\n${stdout.slice(-1000)}`, { cause: error });
  }
}
