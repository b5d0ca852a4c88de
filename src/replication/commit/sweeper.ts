import type { Gid } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { DatabaseReplica } from '../database-replica.ts';

export interface SweeperOptions {
  /** The databases to scan, with their keys. Empty while the state of PostgreSQL is unknown. */
  readonly databases: () => Iterable<readonly [string, Pick<DatabaseReplica, 'preparedGids' | 'rollbackPrepared'>]>;
  /** True for a prepared transaction of this node that no session waits for, and that the log can no longer commit. */
  readonly isAbandoned: (gid: Gid) => boolean;
  readonly log: Logger;
}

/**
 * Rolls back orphaned prepared transactions. A PREPARE whose connection broke can still complete after the proxy has
 * checked for it and found nothing. A transaction counts as orphaned if two consecutive sweeps find it abandoned.
 */
export class Sweeper {
  readonly #options: SweeperOptions;
  /** The abandoned transactions that the previous sweep found, with the keys of their databases. */
  #suspects = new Map<Gid, string>();

  constructor(options: SweeperOptions) {
    this.#options = options;
  }

  async sweep(): Promise<void> {
    const { isAbandoned, log } = this.#options;
    const databases = new Map(this.#options.databases());
    // PostgreSQL is unavailable, so keep the previous sweep's suspects. A transaction is rolled back only after two
    // sweeps have found it. If every lost connection cleared the suspects, it might keep its locks forever.
    if (databases.size === 0) return;
    const found = new Map([...this.#suspects].filter(([, name]) => !databases.has(name)));
    try {
      for (const [name, database] of databases) {
        for (const gid of (await database.preparedGids()) as Gid[]) {
          if (!isAbandoned(gid)) continue;
          found.set(gid, name);
          if (!this.#suspects.has(gid)) continue;
          log.warn({ gid, database: name }, 'rolling back an orphaned prepared transaction');
          await database.rollbackPrepared(gid);
        }
      }
    } catch (error) {
      log.warn({ err: error }, 'could not scan the prepared transactions');
      for (const [gid, name] of this.#suspects) found.set(gid, name);
    }
    this.#suspects = found;
  }
}
