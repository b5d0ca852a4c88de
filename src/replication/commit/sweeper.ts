import type { Gid } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { DatabaseReplica } from '../database-replica.ts';

export interface SweeperOptions {
  /** By key, those that are to be looked through now; none while it is not known what PostgreSQL has. */
  readonly databases: () => Iterable<readonly [string, Pick<DatabaseReplica, 'preparedGids' | 'rollbackPrepared'>]>;
  /** See LocalReplicaOptions. */
  readonly isAbandoned: (gid: Gid) => boolean;
  readonly log: Logger;
}

/**
 * A PREPARE whose connection broke can still be carried out after it was looked for in vain. What is found twice in a
 * row, and nobody knows of, is such a one.
 */
export class Sweeper {
  readonly #options: SweeperOptions;
  /** With the keys of their databases. */
  #suspects = new Map<Gid, string>();

  constructor(options: SweeperOptions) {
    this.#options = options;
  }

  async sweep(): Promise<void> {
    const { isAbandoned, log } = this.#options;
    const databases = new Map(this.#options.databases());
    // Whoever is suspected stays so while PostgreSQL can't be asked: where connections are lost again and again, what
    // is left prepared would else hold its locks for as long.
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
