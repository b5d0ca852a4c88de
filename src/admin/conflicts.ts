import { lruCache } from '../runtime/lru.ts';

/** Conflicts that clients of this node have lost on one table. */
export interface TableConflicts {
  readonly database: string;
  readonly table: string;
  readonly count: number;
  /** ISO 8601. */
  readonly last: string;
}

/** Tables that are told apart; the one that has been quiet for longest makes room. */
const KEPT = 200;

/** Where this node's clients lose conflicts to transactions of other nodes, since its proxy was started. */
export class ConflictLog {
  readonly #nameOf: (database: string) => string;
  readonly #now: () => number;
  readonly #tables = lruCache<TableConflicts>(KEPT);

  /** The methods take the key of a database, and the list shows its current name. */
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

  /** Most first. */
  get list(): readonly TableConflicts[] {
    return [...this.#tables.values()]
      .reverse()
      .map((one) => ({ ...one, database: this.#nameOf(one.database) }))
      .sort((a, b) => b.count - a.count);
  }
}
