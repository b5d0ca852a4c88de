import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { PATIENT, startCluster, type TestCluster } from '../test/support/cluster.ts';
import { connect, countCosts, logStatements, makeMainWriter, NODES, run, SCHEMA } from '../test/support/costs.ts';
import type { TransactionName } from '../test/support/costs.ts';
import { slowDisk, type SlowDisk } from '../test/support/slow-disk.ts';
import { makeTempDir, removeTempDir } from '../test/support/temp-dir.ts';
import { waitFor } from '../test/support/wait-for.ts';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { aligned } from './report.ts';

export interface CostsOptions {
  /** The milliseconds that a round trip or a flush is made to take. */
  readonly delay: number;
  readonly repeats: number;
  readonly postgresBin?: string;
}

const HOOK = new URL('allocation-hook.mjs', import.meta.url);
const HEADER = ['transaction', 'round trips', 'on all nodes', 'flushes', 'messages', 'statements', 'on a peer', 'kB'];
/** The transactions of a warm-up, and of a count of allocated bytes. */
const batchOf = (name: TransactionName): number => (name === 'read' ? 5000 : name === 'add-column' ? 20 : 200);

/** `npm run bench -- costs`: counts the steps of each transaction, for a client of the main writer. */
export async function costs(names: readonly TransactionName[], options: CostsOptions): Promise<void> {
  const interrupts = new Interrupts();
  const disk = await slowDisk(0, options.postgresBin);
  const directory = makeTempDir('allocations');
  const clients: pg.Client[] = [];
  let cluster: TestCluster | undefined;
  try {
    const env = { ...disk.env, NODE_OPTIONS: `--import=${HOOK.href}`, PGMM_ALLOCATION_DIR: directory };
    // A slow commit would otherwise start health checks, which flush too.
    const settings = { ...PATIENT, member: { slow_threshold: '1min' }, session: { workers: 0 } };
    cluster = await startCluster({ defaultTimers: true, postgresBin: disk.postgresBin, env, settings });
    await cluster.ready();
    for (const node of NODES) clients.push(await connect(cluster.node(node).uri));
    await clients[0].query(SCHEMA);
    const meter = new Meter(cluster, clients, options);
    const figures = [];
    for (const name of names) {
      interrupts.check();
      await makeMainWriter(cluster, 1, clients[0]);
      const bytes = await meter.allocated(name, directory);
      figures.push({ name, bytes, series: await meter.inSeries(name, disk) });
    }
    await logStatements(cluster);
    const rows = [HEADER];
    for (const { name, bytes, series } of figures) {
      await makeMainWriter(cluster, 1, clients[0]);
      const counts = Object.values(await countCosts(cluster, clients[0], name));
      rows.push([name, ...series.map((one) => one.toFixed(1)), ...counts.map(String), (bytes / 1000).toFixed(1)]);
    }
    console.log(aligned(rows).join('\n'));
  } finally {
    await Promise.all(clients.map((client) => client.end()));
    await cluster?.stop();
    disk.remove();
    removeTempDir(directory);
    interrupts.end();
  }
}

class Meter {
  readonly #cluster: TestCluster;
  readonly #clients: readonly pg.Client[];
  readonly #options: CostsOptions;

  constructor(cluster: TestCluster, clients: readonly pg.Client[], options: CostsOptions) {
    this.#cluster = cluster;
    this.#clients = clients;
    this.#options = options;
  }

  /** Returns the bytes that all proxies allocate for one transaction. */
  async allocated(name: TransactionName, directory: string): Promise<number> {
    const batch = async (): Promise<number> => {
      for (let count = 0; count < batchOf(name); count++) await run(this.#clients[0], name);
      let sum = 0;
      for (const pid of NODES.map((node) => this.#cluster.node(node).pids.proxy!)) {
        const file = join(directory, String(pid));
        rmSync(file, { force: true });
        process.kill(pid, 'SIGUSR2');
        await waitFor('the proxy reports its allocations', () => existsSync(file));
        sum += Number(readFileSync(file, 'utf8'));
      }
      return sum;
    };
    await batch();
    return (await batch()) / batchOf(name);
  }

  /** Returns the round trips on node 1, their mean if the nodes take turns, and the flushes on node 1. */
  async inSeries(name: TransactionName, disk: SlowDisk): Promise<number[]> {
    const { delay } = this.#options;
    const [one, all] = [this.#clients.slice(0, 1), this.#clients];
    const near = await this.#time(name, one);
    disk.set(delay);
    const flushed = await this.#time(name, one).finally(() => disk.set(0));
    for (const node of NODES) await this.#cluster.dev('delay', String(node), String(Math.round(delay / 2)));
    const [far, farOnAll] = [await this.#time(name, one), await this.#time(name, all)];
    await this.#cluster.dev('heal');
    const added = [far - near, farOnAll - (await this.#time(name, all)), flushed - near];
    return added.map((time) => Math.max(0, time / delay));
  }

  /** Returns the mean of the clients' median times. */
  async #time(name: TransactionName, clients: readonly pg.Client[]): Promise<number> {
    const times = clients.map((): number[] => []);
    for (let round = 0; round < this.#options.repeats; round++)
      for (const [id, client] of clients.entries()) {
        // The previous transaction's last messages and flushes must not delay this transaction.
        await sleep(this.#options.delay);
        const began = performance.now();
        await run(client, name, id);
        times[id].push(performance.now() - began);
      }
    return times.reduce((sum, own) => sum + median(own), 0) / clients.length;
  }
}
