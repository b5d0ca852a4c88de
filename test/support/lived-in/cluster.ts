import { formatReport } from '../../../src/cli/verify/report.ts';
import { targetsOfPlayground, verify } from '../../../src/cli/verify.ts';
import type { Target } from '../../consistency/session.ts';
import { startCluster, type ClusterOptions, type TestCluster } from '../cluster.ts';
import { inSingleUserMode } from '../initdb.ts';
import { inDatabase, queryOnce } from '../query-once.ts';
import { age, canAge, type Counters } from './age.ts';
import { BUSY_DATABASE, BUSY_SCHEMA, BusyDatabase } from './busy-database.ts';
import { OLD_OBJECTS } from './old-objects.ts';

export const NODES = [1, 2, 3];

/** The counters of each node before the proxy is installed. Those just below 2^32 wrap around in a short test. */
const AGES: readonly Counters[] = [
  { xid: 2_300_000_000, multixact: 2 ** 31 - 20, oid: 2 ** 31 - 2000 },
  { xid: 2 ** 32 - 400, oid: 3_000_000_000 },
  { multixact: 2 ** 32 - 20, oid: 2 ** 32 - 3000 },
];

const EAGER_AUTOVACUUM = [
  'autovacuum_naptime = 2s',
  'autovacuum_vacuum_scale_factor = 0.05',
  'autovacuum_freeze_max_age = 100000',
  'vacuum_freeze_min_age = 0',
];

export interface LivedInOptions extends ClusterOptions {
  readonly postgresBin: string;
}

/** A cluster of three servers of different ages, with frozen objects, eager autovacuum, and a busy second database. */
export class LivedInCluster {
  readonly cluster: TestCluster;
  readonly busy: BusyDatabase;

  private constructor(cluster: TestCluster) {
    this.cluster = cluster;
    this.busy = new BusyDatabase({ ...this.target(BUSY_DATABASE), reportsOutcomes: false });
  }

  static async start(options: LivedInOptions): Promise<LivedInCluster> {
    const bin = options.postgresBin;
    if (!canAge(bin)) throw new Error(`a lived-in server needs pg_resetwal, which is not in "${bin}"`);
    const cluster = await startCluster({
      ...options,
      asSuperuser: true,
      serverSettings: [...EAGER_AUTOVACUUM, ...(options.serverSettings ?? [])],
      prepare: async (dataDir, node) => {
        // Single-user mode would otherwise assign OIDs from the range of built-in objects.
        await age(bin, dataDir, { oid: 16_384 });
        await inSingleUserMode(bin, dataDir, OLD_OBJECTS);
        await age(bin, dataDir, AGES[node - 1]);
      },
    });
    try {
      const { uri } = (await cluster.ready()).node(3);
      await queryOnce(uri, `CREATE DATABASE ${BUSY_DATABASE}`);
      await queryOnce(inDatabase(uri, BUSY_DATABASE), BUSY_SCHEMA);
    } catch (error) {
      await cluster.stop();
      throw error;
    }
    return new LivedInCluster(cluster);
  }

  target(database = this.cluster.database): Target {
    const uris = NODES.map((node) => inDatabase(this.cluster.node(node).uri, database));
    return { name: 'lived-in cluster', uris: () => uris, reportsOutcomes: true, order: 'strict' };
  }

  /** The counters that have passed 2^32 on some node. */
  async wrappedCounters(): Promise<(keyof Counters)[]> {
    const wrapped: (keyof Counters)[] = [];
    for (const node of NODES) {
      const { postgresUri } = this.cluster.node(node);
      await queryOnce(postgresUri, 'CHECKPOINT');
      const [now] = await queryOnce<Record<keyof Counters, string>>(
        inDatabase(postgresUri, BUSY_DATABASE),
        // The OID comes from pg_class, because a checkpoint's next OID is ahead by those that the server has reserved.
        `SELECT split_part(next_xid, ':', 2) AS xid, next_multixact_id AS multixact,
           (SELECT min(oid) FROM pg_class WHERE oid >= 16384) AS oid
         FROM pg_control_checkpoint()`,
      );
      const counters = ['xid', 'multixact', 'oid'] as const;
      wrapped.push(...counters.filter((counter) => Number(now[counter]) < (AGES[node - 1][counter] ?? 0)));
    }
    return wrapped;
  }

  /** Stops the busy database, and returns what `pgmm verify` reports unless the nodes are equal. */
  async differences(): Promise<readonly string[]> {
    await this.busy.stop();
    const report = await verify(targetsOfPlayground(this.cluster.dir), { waitMs: 60_000 });
    return report.same ? [] : formatReport(report);
  }

  async stop(): Promise<void> {
    await Promise.all([this.busy.stop(), this.cluster.stop()]);
  }
}
