import { Message } from '../pgoutput/messages.ts';
import type { TableStatements } from './statements.ts';

/** A row change as it was decoded. */
export interface TableRecord {
  readonly table: TableStatements;
  readonly record: Buffer;
}

/**
 * Finds the rows that may have moved to another partition. Logical decoding shows a move as a DELETE and an INSERT, so
 * a DELETE from a partition is delayed until the next change of the same partitioned table. Only the writes of a BEFORE
 * INSERT trigger can lie between the two. A client's own DELETE and INSERT in that order look the same.
 */
export class DelayedDeletes {
  readonly #write: (change: TableRecord) => void;
  /** By the OID of the topmost table. */
  readonly #delayed = new Map<string, TableRecord>();
  #previous: Buffer | undefined;

  constructor(write: (change: TableRecord) => void) {
    this.#write = write;
  }

  get isEmpty(): boolean {
    return this.#delayed.size === 0;
  }

  /** Writes or delays the change. If it ends a move, returns the DELETE instead, and the caller writes both. */
  add(change: TableRecord): TableRecord | undefined {
    const { root, oid, beforeInsert, hasTriggers } = change.table.info;
    const previous = this.#previous;
    this.#previous = change.record;
    if (typeof root !== 'string') {
      if (hasTriggers) this.flush();
      this.#write(change);
      return undefined;
    }
    const [type] = change.record;
    const deleted = this.#delayed.get(root);
    this.#delayed.delete(root);
    if (deleted !== undefined) {
      const follows = deleted.record === previous || beforeInsert === true;
      if (type === Message.insert && follows && deleted.table.info.oid !== oid) return deleted;
      this.#write(deleted);
    }
    if (type === Message.delete) this.#delayed.set(root, change);
    else this.#write(change);
    return undefined;
  }

  flush(): void {
    for (const change of this.#delayed.values()) this.#write(change);
    this.#delayed.clear();
  }
}
