import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { descendants } from '../../src/cli/dev/processes.ts';
import type { TestCluster } from '../support/cluster.ts';
import { BUSY_DATABASE } from '../support/lived-in/busy-database.ts';
import { NODES } from '../support/lived-in/cluster.ts';
import { inDatabase, queryOnce } from '../support/query-once.ts';
import { steadyGrowth, type Point } from './growth.ts';
import type { Journal } from './journal.ts';

export interface Series {
  readonly title: string;
  readonly isLogarithmic?: boolean;
  /** The points of each node. */
  readonly nodes: readonly Point[][];
}

interface Measure extends Series {
  /** See `steadyGrowth`. */
  readonly noise: number;
  /** Whether the measure belongs to the proxy's process, so that a restart begins a new warm-up. */
  readonly isOfProcess?: boolean;
  readonly read: (node: number) => Promise<number> | number;
}

const MB = 2 ** 20;
const RETAINED_WAL = `SELECT (pg_current_wal_lsn() - min(restart_lsn)) / ${MB} AS value FROM pg_replication_slots`;
const OF_OWN_TABLES = `FROM pg_class WHERE relnamespace = 'multimaster'::regnamespace AND relkind = 'r'`;
const OWN_TABLES = `SELECT sum(pg_total_relation_size(oid)) / ${MB} AS value ${OF_OWN_TABLES}`;
const OWN_ROWS = `SELECT sum(substring(query_to_xml('SELECT count(*) FROM ' || oid::regclass, false, true, '')::text,
    '<count>([0-9]+)')::int) AS value ${OF_OWN_TABLES}`;

const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);
const residentMb = (pid: number): number =>
  Number(/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1] ?? 0) / 1024;
const descriptors = (pid: number): number => readdirSync(`/proc/${pid}/fd`).length;

function directoryMb(dir: string): number {
  const files = readdirSync(dir, { recursive: true, encoding: 'utf8' });
  return sum(files.map((file) => statSync(join(dir, file), { throwIfNoEntry: false })?.size ?? 0)) / MB;
}

/** Samples the resource usage of each node over time. */
export class Measures {
  readonly series: readonly Measure[];
  lastMinute = 0;
  readonly #cluster: TestCluster;
  readonly #proxies: { readonly pid: number | null; readonly since: number }[];

  constructor(cluster: TestCluster, journal: Journal) {
    this.#cluster = cluster;
    this.#proxies = NODES.map((node) => ({ pid: cluster.node(node).pids.proxy, since: 0 }));
    const ofProxy = (read: (pid: number) => number) => (node: number) => {
      const { proxy } = cluster.node(node).pids;
      if (proxy === null) throw new Error(`the proxy of node ${node} has exited`);
      return sum([proxy, ...descendants(proxy).map(({ pid }) => pid)].map(read));
    };
    const ofServer = (sql: string, databases: readonly string[]) => async (node: number) => {
      const uris = databases.map((database) => inDatabase(cluster.node(node).postgresUri, database));
      const rows = await Promise.all(uris.map((uri) => queryOnce<{ value: string }>(uri, sql)));
      return sum(rows.map(([{ value }]) => Number(value)));
    };
    const files = new PlaygroundDirectory(cluster.dir);
    const dataDir = (node: number): number => directoryMb(files.node(node).proxyData);
    const heap = (node: number): number => Number(readFileSync(join(files.node(node).dir, 'heap-bytes'), 'utf8')) / MB;
    const lasting = [cluster.database, BUSY_DATABASE];
    this.series = [
      { title: 'Resident memory of the proxy, MB', noise: 10, isOfProcess: true, read: ofProxy(residentMb) },
      { title: 'Heap after garbage collection, MB', noise: 2, isOfProcess: true, read: heap },
      { title: 'File descriptors of the proxy', noise: 3, read: ofProxy(descriptors) },
      { title: 'Size of data_dir, MB', noise: 0.5, read: dataDir },
      { title: 'Tables of the proxy, MB', noise: 0.1, read: ofServer(OWN_TABLES, lasting) },
      { title: 'Rows in the tables of the proxy', noise: 10, read: ofServer(OWN_ROWS, lasting) },
      { title: 'WAL retained by slots, MB', noise: 32, read: ofServer(RETAINED_WAL, [cluster.database]) },
      {
        title: 'Median latency of a small write, ms',
        isLogarithmic: true,
        noise: 10,
        read: (node: number) => journal.takeLatency(node),
      },
    ].map((measure) => ({ ...measure, nodes: NODES.map(() => []) }));
  }

  /** Records every measure once. All nodes must be running. */
  async sample(minute: number): Promise<void> {
    this.lastMinute = minute;
    for (const node of NODES) {
      const pid = this.#cluster.node(node).pids.proxy;
      if (pid !== this.#proxies[node - 1].pid) this.#proxies[node - 1] = { pid, since: minute };
    }
    for (const { nodes, read } of this.series)
      for (const node of NODES) nodes[node - 1].push({ minute, value: await read(node) });
  }

  /** One line for each measure that grows steadily on a node. */
  growing(): string[] {
    return this.series.flatMap(({ title, nodes, noise, isOfProcess = false }) =>
      nodes.flatMap((points, i) => {
        const since = isOfProcess ? this.#proxies[i].since : 0;
        const shifted = points.map(({ minute, value }) => ({ minute: minute - since, value }));
        const levels = steadyGrowth(shifted, noise)?.map((value) => value.toFixed(1));
        return levels === undefined ? [] : [`steady growth on node ${i + 1}: ${title}: ${levels.join(', ')}`];
      }),
    );
  }
}
