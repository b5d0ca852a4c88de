import type { CommitConnection } from '../../commit/committer.ts';
import type { DatabaseReplica } from '../database-replica.ts';
import { LostDatabases, type LostDatabasesOptions } from './lost-databases.ts';

/**
 * The coordinated databases of the local PostgreSQL that are connected to, by key; and those that are being connected
 * to anew by themselves.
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

  /** The first one, which keeps what concerns no single database. */
  get home(): DatabaseReplica | undefined {
    return this.#all.values().next().value;
  }

  get(key: string): DatabaseReplica | undefined {
    return this.#all.get(key);
  }

  /** Also of one that is lost: only for what it knows. */
  lastKnown(key: string): DatabaseReplica | undefined {
    return this.get(key) ?? this.lost.all.get(key)?.replica;
  }

  /** The same of all. */
  get allKnown(): DatabaseReplica[] {
    return [...this.#all.values(), ...[...this.lost.all.values()].map(({ replica }) => replica)];
  }

  /**
   * What is passed over of a database that is not here any more is prepared and committed in the first one, where it
   * does nothing.
   */
  getOrHome(key: string): DatabaseReplica | undefined {
    return this.get(key) ?? this.home;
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

  /** Takes these in place of all others. */
  replace(all: Map<string, DatabaseReplica>): void {
    this.#all = all;
    this.lost.clear();
  }

  /** What is to be committed in a database that is being connected to anew waits for that, and all behind it. */
  committer(key: string, lane: number): CommitConnection | undefined {
    const returning = this.lost.need(key);
    if (returning === undefined) return this.getOrHome(key)?.committer(lane);
    return {
      commit: async (entries, done, memberDone) => {
        await returning;
        const database = this.get(key);
        if (database === undefined) throw new Error(`database "${key}" is not connected`);
        await database.committer(lane).commit(entries, done, memberDone);
      },
    };
  }
}
