import { execFile, fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { startCluster } from '../test/support/cluster.ts';
import { CpuSnapshot } from './cpu.ts';
import { idleClientMemory } from './idle-clients.ts';
import type { IdleOptions } from './idle-clients.ts';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { Pgbench } from './pgbench.ts';
import { pgbouncerVersion, startPgbouncer } from './pgbouncer.ts';
import { aligned } from './report.ts';
import { workload } from './workloads.ts';
import type { Workload } from './workloads.ts';

export const POOLER_PARTS = ['queries', 'results', 'memory'] as const;

export interface PoolerOptions extends IdleOptions {
  readonly parts: readonly (typeof POOLER_PARTS)[number][];
  readonly clients: readonly number[];
  readonly seconds: number;
  readonly repeats: number;
  readonly scale: number;
  readonly nodes: number;
  readonly warmUp: number;
  readonly pgbench?: string | undefined;
  readonly pgbouncer: string;
}

export type PairOptions = Pick<PoolerOptions, 'clients' | 'seconds' | 'repeats' | 'scale' | 'warmUp'>;

/** A port that clients connect to, and the process that relays their traffic, if any. */
interface Side {
  readonly port: number;
  readonly pid?: number;
}

interface Run {
  /** Queries or rows a second. */
  readonly rate: number;
  /** The relaying process's processor time per query or row, in microseconds. */
  readonly cost: number;
}

type Work = (port: number) => Promise<{ readonly count: number; readonly rate: number }>;

const MODES = ['simple', 'extended', 'prepared'];
const ROWS_PER_SCALE = 100_000;
/** The number of times that one run copies the whole table. */
const COPIES = 5;

/** `npm run bench -- pooler`: compares reads from one server through a proxy, through PgBouncer, and directly. */
export async function pooler(options: PoolerOptions): Promise<void> {
  const interrupts = new Interrupts();
  try {
    if (options.parts.some((part) => part !== 'memory')) await measureReads(options, interrupts);
    if (!options.parts.includes('memory')) return;
    const kilobytes = await idleClientMemory(options, interrupts);
    console.log(`${options.idleClients} idle clients: ${kilobytes.toFixed(1)} kB of the proxy's memory each`);
  } finally {
    interrupts.end();
  }
}

async function measureReads(options: PoolerOptions, interrupts: Interrupts): Promise<void> {
  const { parts, nodes, postgresBin, workers } = options;
  const pgbench = await Pgbench.find(options.pgbench);
  if (parts.includes('queries')) console.log(pgbouncerVersion(options.pgbouncer));
  const cluster = await startCluster({
    defaultTimers: true,
    asSuperuser: true,
    nodes,
    postgresBin,
    relays: false,
    settings: { session: { workers } },
  });
  try {
    await cluster.ready();
    const { uri, pids, postgresPort } = cluster.node(1);
    const proxy = { port: Number(new URL(uri).port), pid: pids.proxy! };
    await pgbench.load(proxy.port, options.scale);
    await psql(postgresPort, ['VACUUM ANALYZE', 'CHECKPOINT']);
    const pairs = new Pairs(options, pgbench, proxy, interrupts);
    if (parts.includes('queries')) {
      // Connect through the same socket as the proxy does.
      const directory = (await psql(postgresPort, ['SHOW unix_socket_directories'])).trim();
      const server = { host: directory === '' ? '127.0.0.1' : directory, port: postgresPort };
      const pgbouncer = await startPgbouncer(options.pgbouncer, server);
      try {
        await withBareRelay(server, (relay) => pairs.queries(pgbouncer, relay));
      } finally {
        await pgbouncer.stop();
      }
    }
    if (parts.includes('results')) await pairs.results({ port: postgresPort });
  } finally {
    await cluster.stop();
  }
}

/** `host` may be a directory with the server's socket. */
async function withBareRelay(
  { host, port }: { host: string; port: number },
  use: (relay: Side) => Promise<void>,
): Promise<void> {
  const address = host.startsWith('/') ? { path: join(host, `.s.PGSQL.${port}`) } : { host, port };
  const child = fork(new URL('bare-relay.ts', import.meta.url), [JSON.stringify(address)]);
  const ended = new AbortController();
  child.once('exit', () => ended.abort(new Error('the bare relay has ended')));
  try {
    const [listensOn] = (await once(child, 'message', { signal: ended.signal })) as [number];
    await use({ port: listensOn, pid: child.pid! });
  } finally {
    child.kill();
  }
}

/** Runs the same work alternately through the proxy and through its alternatives. */
export class Pairs {
  readonly #options: PairOptions;
  readonly #pgbench: Pgbench;
  readonly #proxy: Side;
  readonly #interrupts: Interrupts;

  constructor(options: PairOptions, pgbench: Pgbench, proxy: Side, interrupts: Interrupts) {
    this.#options = options;
    this.#pgbench = pgbench;
    this.#proxy = proxy;
    this.#interrupts = interrupts;
  }

  async queries(pgbouncer: Side, relay: Side): Promise<void> {
    const { clients, warmUp } = this.#options;
    const select = (mode: string): Workload => ({ ...workload('select'), args: ['-b', 'select-only', '-M', mode] });
    for (const mode of MODES) await this.#work(select(mode), 8, Math.ceil(warmUp / MODES.length))(this.#proxy.port);
    await this.#work(select(MODES[0]), 8)(relay.port);
    const names = ['pgbouncer', 'proxy', 'bare relay'];
    const rows = [['protocol', 'clients', ...names.flatMap((name) => [`${name} tps`, 'ratio', 'CPU µs'])]];
    for (const mode of MODES) {
      for (const count of clients) {
        const sides = await this.#compare([pgbouncer, this.#proxy, relay], this.#work(select(mode), count));
        const cells = sides.flatMap(({ rate, ratio, cost }) => [rate.toFixed(0), ratio.toFixed(2), cost.toFixed(1)]);
        rows.push([mode, String(count), ...cells]);
      }
    }
    console.log(`${aligned(rows).join('\n')}\n`);
  }

  /** Compares a router, in the proxy's place, with HAProxy. */
  async routed(haproxy: Side): Promise<void> {
    const rows = [['workload', 'clients', 'HAProxy tps', 'CPU µs', 'router tps', 'CPU µs', 'ratio']];
    for (const name of ['select', 'select-prepared', 'update', 'simple-update'] as const) {
      for (const { port } of [haproxy, this.#proxy]) await this.#work(workload(name), 8, this.#options.warmUp)(port);
      for (const count of this.#options.clients) {
        const sides = await this.#compare([haproxy, this.#proxy], this.#work(workload(name), count));
        const cells = sides.flatMap(({ rate, cost }) => [rate.toFixed(0), cost.toFixed(0)]);
        rows.push([name, String(count), ...cells, sides[1].ratio.toFixed(2)]);
      }
    }
    console.log(aligned(rows).join('\n'));
  }

  async results(direct: Side): Promise<void> {
    const size = this.#options.scale * ROWS_PER_SCALE;
    const whole = this.#work({ ...workload('select'), args: [], script: 'SELECT * FROM pgbench_accounts;' }, 1);
    const result: Work = async (port) => {
      const { count, rate } = await whole(port);
      return { count: count * size, rate: rate * size };
    };
    const copyOut: Work = async (port) => {
      const began = performance.now();
      await psql(port, new Array<string>(COPIES).fill(String.raw`\copy pgbench_accounts TO '/dev/null'`));
      return { count: COPIES * size, rate: (COPIES * size * 1000) / (performance.now() - began) };
    };
    const cells = async (work: Work): Promise<string[]> => {
      const [theirs, ours] = await this.#compare([direct, this.#proxy], work);
      return [theirs.rate.toFixed(0), ours.rate.toFixed(0), ours.ratio.toFixed(2)];
    };
    const rows = [
      ['work', 'direct rows/s', 'proxy rows/s', 'ratio'],
      [`SELECT of ${size} rows`, ...(await cells(result))],
      [`COPY of ${size} rows to the client`, ...(await cells(copyOut))],
    ];
    console.log(`${aligned(rows).join('\n')}\n`);
  }

  #work(what: Workload, clients: number, seconds = this.#options.seconds): Work {
    const { scale } = this.#options;
    return async (port) => {
      const run = await this.#pgbench.measure({ workload: what, port, clients, seconds, scale, maxTries: 1 });
      if (run.errors.length > 0) throw new Error(`pgbench failed on port ${port}: ${run.errors.join('; ')}`);
      return { count: run.transactions, rate: run.tps };
    };
  }

  /** Returns the medians of each side. `ratio` is relative to the first side. */
  async #compare(sides: readonly Side[], work: Work): Promise<(Run & { readonly ratio: number })[]> {
    const runs = sides.map((): Run[] => []);
    for (let repeat = 0; repeat < this.#options.repeats; repeat++)
      for (const [at, side] of sides.entries()) runs[at].push(await this.#run(side, work));
    return runs.map((its) => ({
      rate: median(its.map(({ rate }) => rate)),
      cost: median(its.map(({ cost }) => cost)),
      ratio: median(its.map(({ rate }, repeat) => rate / runs[0][repeat].rate)),
    }));
  }

  async #run({ port, pid }: Side, work: Work): Promise<Run> {
    this.#interrupts.check();
    const seconds = (): number => (pid === undefined ? NaN : (CpuSnapshot.take()?.family([pid]) ?? NaN));
    const before = seconds();
    const { count, rate } = await work(port);
    return { rate, cost: ((seconds() - before) * 1e6) / count };
  }
}

/** Returns the output of the commands. */
async function psql(port: number, commands: readonly string[]): Promise<string> {
  const args = ['-XAtq', '-v', 'ON_ERROR_STOP=1', `postgresql://postgres@127.0.0.1:${port}/postgres`];
  return (await promisify(execFile)('psql', [...args, ...commands.flatMap((command) => ['-c', command])])).stdout;
}
