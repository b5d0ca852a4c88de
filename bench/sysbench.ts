import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { startMariaDb } from './galera.ts';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { BenchError } from './pgbench.ts';
import { aligned } from './report.ts';
import { startStandbys } from './standbys.ts';
import { startPlain, startProxies } from './targets.ts';
import type { Target } from './targets.ts';

export interface SysbenchOptions {
  readonly seconds: number;
  readonly repeats: number;
  readonly warmUp: number;
  readonly galera?: true;
  readonly postgresBin?: string;
}

/** A database that sysbench can connect to. */
interface System {
  readonly name: string;
  readonly connection: readonly string[];
  /** The single server that this system is compared with. */
  readonly baseline?: System;
  stop(): Promise<void>;
}

const NODES = 3;
const TABLES = ['--tables=2', '--table-size=25000', '--rand-type=uniform'];
const WORKS = [
  ['oltp_update_non_index', 32],
  ['oltp_update_non_index', 1],
  ['oltp_read_write', 16],
] as const;

/**
 * `npm run bench -- sysbench`: compares each kind of cluster with a single server of the same database system. All
 * clients use one node.
 */
export async function sysbench({ seconds, repeats, warmUp, galera, postgresBin }: SysbenchOptions): Promise<void> {
  const interrupts = new Interrupts();
  const systems: System[] = [];
  const run = async (system: System, [test, clients]: (typeof WORKS)[number], time: number): Promise<number> => {
    interrupts.check();
    const report = await call(system, [test, `--threads=${clients}`, `--time=${time}`, 'run']);
    return Number(/transactions: +\d+ +\(([\d.]+) per sec/.exec(report)?.[1]);
  };
  try {
    const plain = postgres('PostgreSQL', await startPlain({ postgresBin }));
    systems.push(plain);
    systems.push({ ...postgres('standbys', await startStandbys({ nodes: NODES, postgresBin })), baseline: plain });
    systems.push({ ...postgres('cluster', await startProxies({ nodes: NODES, postgresBin })), baseline: plain });
    if (galera === true) {
      const single = await mariaDb('MariaDB', 1);
      systems.push(single);
      systems.push({ ...(await mariaDb('Galera', NODES)), baseline: single });
    }
    for (const system of systems) {
      await call(system, ['oltp_read_write', 'prepare']);
      await run(system, WORKS[2], warmUp);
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
  }
}

/** The median rate, and the median of its ratios to the baseline's rate in the same round. */
function describe(rates: readonly number[], baseline: readonly number[] | undefined): string {
  const rate = median(rates).toFixed(0);
  return baseline === undefined ? rate : `${rate} (${median(rates.map((one, at) => one / baseline[at])).toFixed(2)})`;
}

function postgres(name: string, target: Target): System {
  const connection = ['--db-driver=pgsql', '--pgsql-host=127.0.0.1', `--pgsql-port=${target.ports[0]}`];
  connection.push('--pgsql-user=postgres', '--pgsql-db=postgres');
  return { name, connection, stop: () => target.stop() };
}

async function mariaDb(name: string, nodes: number): Promise<System> {
  const server = await startMariaDb(nodes);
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
