import { readFileSync } from 'node:fs';
import pg from 'pg';
import { startCluster } from '../test/support/cluster.ts';
import type { TestCluster } from '../test/support/cluster.ts';
import { waitFor } from '../test/support/wait-for.ts';
import { CpuSnapshot } from './cpu.ts';
import type { Interrupts } from './interrupts.ts';
import { BenchError } from './pgbench.ts';

/** The number of clients that connect concurrently. */
const AT_ONCE = 20;
/**
 * The number of clients that connect and disconnect first, so that the code is compiled and all workers have started.
 */
const WARM_UP = 200;
/** The number of connections allowed in addition to the clients'. */
const SPARE = 100;

export interface IdleOptions {
  readonly idleClients: number;
  readonly workers: number | undefined;
  readonly postgresBin?: string | undefined;
}

/** Measures a proxy's resident kilobytes per client that has run a query and stays connected. */
export async function idleClientMemory(options: IdleOptions, interrupts: Interrupts): Promise<number> {
  const { idleClients, workers, postgresBin } = options;
  const room = Math.max(idleClients, WARM_UP) + SPARE;
  const settings = { session: { max_connections: room, workers } };
  const cluster = await startCluster({
    defaultTimers: true,
    asSuperuser: true,
    nodes: 1,
    relays: false,
    postgresBin,
    settings,
  });
  const clients: pg.Client[] = [];
  const leave = (): Promise<unknown> => Promise.all(clients.splice(0).map((client) => client.end()));
  try {
    await cluster.ready();
    await makeRoom(cluster, room + SPARE);
    const { uri, pids } = cluster.node(1);
    const fill = async (count: number): Promise<void> => {
      while (clients.length < count) {
        interrupts.check();
        const some = Array.from({ length: Math.min(AT_ONCE, count - clients.length) }, () => query(uri, 'SELECT 1'));
        clients.push(...(await Promise.all(some)));
      }
    };
    await fill(WARM_UP);
    await leave();
    const before = residentKilobytes(pids.proxy!);
    await fill(idleClients);
    return (residentKilobytes(pids.proxy!) - before) / idleClients;
  } finally {
    await leave();
    await cluster.stop();
  }
}

async function makeRoom(cluster: TestCluster, connections: number): Promise<void> {
  const { postgresUri, metrics } = cluster.node(1);
  await (await query(postgresUri, `ALTER SYSTEM SET max_connections = ${connections}`)).end();
  await cluster.dev('kill', '1', 'postgres');
  await cluster.dev('start', '1', 'postgres');
  const isReady = async (): Promise<boolean> => (await fetch(new URL('/readyz', metrics))).ok;
  await waitFor('the node is back', isReady, { timeoutMs: 60_000, everyMs: 100 });
}

/** Runs a query on a new connection, and returns the client, which is still connected. */
async function query(uri: string, sql: string): Promise<pg.Client> {
  const client = new pg.Client(uri);
  await client.connect();
  await client.query(sql);
  return client;
}

/** The resident memory of a proxy and its workers. */
function residentKilobytes(proxy: number): number {
  const pids = CpuSnapshot.take()?.members([proxy]);
  if (pids === undefined) throw new BenchError('memory is read from /proc, which this system has not');
  const resident = (pid: number): number =>
    Number(/^VmRSS:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]);
  return [...pids].reduce((sum, pid) => sum + resident(pid), 0);
}
