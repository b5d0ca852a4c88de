import { lruCache } from '../runtime/lru.ts';

/** Conflicts that clients of this node have lost on one table. */
export interface TableConflicts {
  readonly database: string;
  readonly table: string;
  readonly count: number;
  /** The time of the latest conflict, in ISO 8601 format. */
  readonly last: string;
}

/**
 * The maximum number of tables whose conflicts are counted. At the limit, the table that has gone longest without a
 * conflict is forgotten.
 */
const MAX_TABLES = 200;

/** Counts, for each table, the conflicts that this node's clients have lost to other nodes since the proxy started. */
export class ConflictLog {
  readonly #nameOf: (database: string) => string;
  readonly #now: () => number;
  readonly #tables = lruCache<TableConflicts>(MAX_TABLES);

  /** `nameOf` maps a database's permanent key, which the methods take, to its current name, which `list` shows. */
  constructor(nameOf: (database: string) => string, now: () => number = Date.now) {
    this.#nameOf = nameOf;
    this.#now = now;
  }

  add(database: string, table: string): void {
    const key = JSON.stringify([database, table]);
    const count = (this.#tables.get(key)?.count ?? 0) + 1;
    this.#tables.set(key, { database, table, count, last: new Date(this.#now()).toISOString() });
  }

  forgetDatabase(database: string): void {
    for (const [key, one] of [...this.#tables]) if (one.database === database) this.#tables.delete(key);
  }

  /** The tables, in descending order of their number of conflicts. */
  get list(): readonly TableConflicts[] {
    return [...this.#tables.values()]
      .reverse()
      .map((one) => ({ ...one, database: this.#nameOf(one.database) }))
      .sort((a, b) => b.count - a.count);
  }
}
