import type { CommitConnection } from '../../commit/committer.ts';
import type { DatabaseReplica } from '../database-replica.ts';
import { LostDatabases, type LostDatabasesOptions } from './lost-databases.ts';

/**
 * The cluster's databases in the local PostgreSQL, by key. `all` has the connected databases, and `lost` has those that
 * are being reconnected in the background.
 */
export class DatabasesInUse {
  readonly lost: LostDatabases;
  #all = new Map<string, DatabaseReplica>();

  constructor(options: LostDatabasesOptions) {
    this.lost = new LostDatabases(options);
  }

  get all(): ReadonlyMap<string, DatabaseReplica> {
    return this.#all;
  }

  /** The first database, which stores the cluster's own records. */
  get firstDatabase(): DatabaseReplica | undefined {
    return this.#all.values().next().value;
  }

  get(key: string): DatabaseReplica | undefined {
    return this.#all.get(key);
  }

  /** Like `get`, but also finds a database that is being reconnected. Use the result only for its cached state. */
  lastKnown(key: string): DatabaseReplica | undefined {
    return this.get(key) ?? this.lost.all.get(key)?.replica;
  }

  /** All databases, including those that are being reconnected. Use them only for their cached state. */
  get allKnown(): DatabaseReplica[] {
    return [...this.#all.values(), ...[...this.lost.all.values()].map(({ replica }) => replica)];
  }

  /**
   * Returns the database with this key, or the first database if that one was dropped. Each remaining transaction of a
   * dropped database is replaced by an empty transaction, which is prepared and committed in the first database.
   */
  getOrFirst(key: string): DatabaseReplica | undefined {
    return this.get(key) ?? this.firstDatabase;
  }

  values(): IterableIterator<DatabaseReplica> {
    return this.#all.values();
  }

  set(key: string, database: DatabaseReplica): void {
    this.#all.set(key, database);
    this.lost.delete(key);
  }

  delete(key: string): void {
    this.#all.delete(key);
  }

  /** Replaces the connected databases, and clears the list of databases to reconnect. */
  replace(all: Map<string, DatabaseReplica>): void {
    this.#all = all;
    this.lost.clear();
  }

  /**
   * Returns the connection of committer number `lane` to a database. If the database is being reconnected, a commit
   * waits until it is connected, and so delays the commits that follow.
   */
  committer(key: string, lane: number): CommitConnection | undefined {
    const reconnected = this.lost.need(key);
    if (reconnected === undefined) return this.getOrFirst(key)?.committers.lane(lane);
    return {
      commit: async (entries, done, memberDone) => {
        await reconnected;
        const database = this.get(key);
        if (database === undefined) throw new Error(`database "${key}" is not connected`);
        await database.committers.lane(lane).commit(entries, done, memberDone);
      },
    };
  }
}
