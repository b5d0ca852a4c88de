import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { PortPlan } from '../src/cli/dev/ports.ts';
import { startCluster } from '../test/support/cluster.ts';
import { freeFirstPort } from '../test/support/free-ports.ts';
import { startPostgres } from '../test/support/postgres.ts';
import type { TestPostgres } from '../test/support/postgres.ts';
import { waitFor } from '../test/support/wait-for.ts';
import { values } from './histograms.ts';
import { BenchError } from './pgbench.ts';
import type { Pgbench } from './pgbench.ts';
import type { SlowNetwork } from './slow-network.ts';
import { EXTRA_TABLES } from './workloads.ts';

const MAIN = fileURLToPath(new URL('../dist/main.js', import.meta.url));
/** The time within which proxies refresh their metrics about each other. */
const SAMPLE_INTERVAL_MS = 600;
const READY_TIMEOUT_MS = 60_000;
const DRAIN_TIMEOUT_MS = 30_000;
const SERVER_WARM_UP_SECONDS = 10;

/** One PostgreSQL, or a cluster of them behind proxies. */
export interface Target {
  readonly name: 'plain' | 'standbys' | 'cluster';
  /** The client port of each node. */
  readonly ports: readonly number[];
  readonly routerPort?: number | undefined;
  /** The process IDs of the postmasters and of the proxies. */
  readonly postgres: readonly number[];
  readonly proxies: readonly number[];
  /** The URIs for direct connections to the servers, used for VACUUM and CHECKPOINT. */
  readonly servers: readonly string[];
  /** Returns the /metrics page of each proxy. */
  metrics(): Promise<string[]>;
  /** Waits until no node lags, so that one run's remaining work does not slow the next run. */
  drain(): Promise<void>;
  stop(): Promise<void>;
}

export interface TargetOptions {
  readonly nodes: number;
  readonly followers?: number;
  readonly postgresBin: string | undefined;
  readonly env?: NodeJS.ProcessEnv | undefined;
  /** The proxy settings that differ from the playground's. */
  readonly settings?: Readonly<Record<string, unknown>> | undefined;
  /** The dist/main.js of another build. */
  readonly main?: string;
  /** True if the nodes connect through relays, which can delay their traffic. */
  readonly relays?: boolean;
  readonly router?: boolean | undefined;
  /** Delays the traffic between the nodes. `env` must preload its library. */
  readonly network?: SlowNetwork | undefined;
}

export interface ClusterTarget extends Target {
  /** The client port of each follower, and the process ID of its proxy. The other fields omit the followers. */
  readonly followers: readonly { readonly port: number; readonly proxy: number }[];
  /** Runs a command of `pgmm dev`. */
  dev(...words: string[]): Promise<string>;
  /** Waits until every node takes writes. */
  writable(): Promise<void>;
  /** The ID of the node that leads the decision log. */
  leader(): Promise<number>;
}

/** The settings that make a test server match the server of a node. */
export const PLAIN_SETTINGS = { shared_buffers: '128MB' };

export function pidOf({ server }: TestPostgres): number {
  if (server.pid === null) throw new Error('PostgreSQL ended at once');
  return server.pid;
}

export async function startPlain({
  postgresBin,
}: Pick<TargetOptions, 'postgresBin'>): Promise<Target & { version: string }> {
  const server = await startPostgres({ settings: PLAIN_SETTINGS, bin: postgresBin });
  return {
    name: 'plain',
    version: server.version,
    ports: [server.port],
    postgres: [pidOf(server)],
    proxies: [],
    servers: [server.uri()],
    metrics: () => Promise.resolve([]),
    drain: () => Promise.resolve(),
    stop: () => server.stop(),
  };
}

/** Starts a cluster. The proxies run the build, as they do for users. */
export async function startProxies(options: TargetOptions): Promise<ClusterTarget> {
  const { nodes, followers = 0, postgresBin, env, settings, main = MAIN, relays = false, router = false } = options;
  if (!existsSync(main)) throw new BenchError(`${main} is missing, so there is nothing to measure: npm run build`);
  const ids = Array.from({ length: nodes }, (_, index) => index + 1);
  const firstPort = await freeFirstPort(nodes + followers);
  for (const id of ids) options.network?.delay(new PortPlan(firstPort, nodes).peer(id));
  const cluster = await startCluster({
    defaultTimers: true,
    asSuperuser: true,
    nodes,
    followers,
    firstPort,
    postgresBin,
    relays,
    router,
    env,
    settings,
    main,
  });
  const metrics = async (): Promise<string[]> => Promise.all(ids.map((id) => page(cluster.node(id).metrics)));
  const areWritable = async (): Promise<boolean> =>
    (await metrics()).every((text) => values(text, 'pgmm_writable').includes(1));
  const writable = async (): Promise<void> => {
    await waitFor('every node accepts writes', areWritable, { timeoutMs: READY_TIMEOUT_MS, everyMs: 100 });
  };
  try {
    await cluster.ready();
    await writable();
  } catch (error) {
    await cluster.stop();
    throw error;
  }
  const all = ids.map((id) => cluster.node(id));
  const running = (pid: number | null): number => {
    if (pid === null) throw new Error('a node ended at once');
    return pid;
  };
  return {
    name: 'cluster',
    ports: all.map((node) => Number(new URL(node.uri).port)),
    routerPort: router ? Number(new URL((await cluster.status()).router!.uri).port) : undefined,
    postgres: all.map((node) => running(node.pids.postgres)),
    proxies: all.map((node) => running(node.pids.proxy)),
    servers: all.map((node) => node.postgresUri),
    followers: Array.from({ length: followers }, (_, index) => cluster.node(nodes + 1 + index)).map((node) => ({
      port: Number(new URL(node.uri).port),
      proxy: running(node.pids.proxy),
    })),
    metrics,
    writable,
    leader: async () => {
      const index = (await metrics()).findIndex((text) => values(text, 'pgmm_log_leader').includes(1));
      if (index === -1) throw new BenchError('the cluster has no leader');
      return index + 1;
    },
    dev: (...words) => cluster.dev(...words),
    drain: async () => {
      await sleep(SAMPLE_INTERVAL_MS);
      const drained = async (): Promise<boolean> =>
        (await metrics()).every((text) => values(text, 'pgmm_lag_entries').every((lag) => lag === 0));
      await waitFor('all nodes have committed all', drained, { timeoutMs: DRAIN_TIMEOUT_MS, everyMs: 100 });
    },
    stop: () => cluster.stop(),
  };
}

/** Fetches a page on a new connection, because the server may close a keep-alive connection between two readings. */
async function page(url: string): Promise<string> {
  return await (await fetch(url, { headers: { connection: 'close' } })).text();
}

/** Creates and fills the tables through the client port, and leaves no work for autovacuum or a checkpoint. */
export async function load(target: Target, pgbench: Pgbench, scale: number): Promise<void> {
  await pgbench.load(target.ports[0], scale);
  await executeOn(target, [EXTRA_TABLES]);
  await target.drain();
  for (const server of target.servers) await execute(server, ['VACUUM ANALYZE', 'CHECKPOINT']);
}

/** Runs statements as a client of the first node. */
export const executeOn = ({ ports }: Target, statements: readonly string[]): Promise<void> =>
  execute(`postgresql://postgres@127.0.0.1:${ports[0]}/postgres`, statements);

/** Shortens the warm-up of a target without proxies, which has caches to fill but no code to compile. */
export const warmUpSeconds = ({ proxies }: Pick<Target, 'proxies'>, seconds: number): number =>
  proxies.length > 0 ? seconds : Math.min(seconds, SERVER_WARM_UP_SECONDS);

async function execute(uri: string, statements: readonly string[]): Promise<void> {
  const client = new pg.Client({ connectionString: uri });
  client.on('error', () => undefined);
  await client.connect();
  try {
    for (const statement of statements) await client.query(statement);
  } finally {
    await client.end();
  }
}

export const ROOT = join(MAIN, '../..');
