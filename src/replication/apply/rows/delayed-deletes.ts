import { Message } from '../../pgoutput/messages.ts';
import type { TableStatements } from './statements.ts';

/** A row change as it was decoded. */
export interface TableRecord {
  readonly table: TableStatements;
  readonly record: Buffer;
}

/**
 * Called if an INSERT into partition `target` may be the second half of a row's move between partitions, but the
 * matching DELETE cannot be identified. `sources` are the OIDs of the partitions that the row may have come from.
 */
type OnPossibleMove = (sources: readonly string[], target: TableStatements) => void;

/**
 * `sources` are the partitions of one table that had a DELETE without a matching INSERT. `reported` counts, for each
 * target partition, how many of the sources were already passed to OnPossibleMove.
 */
interface Unpaired {
  readonly sources: Set<string>;
  readonly reported: Map<string, number>;
}

/**
 * Finds the rows that may have moved to another partition. Logical decoding shows a move as a DELETE and an INSERT. To
 * pair them, this class delays a DELETE from a partition until the next change of the same partitioned table.
 *
 * The INSERT directly follows the DELETE, unless a BEFORE INSERT trigger or a CHECK constraint writes in between. A
 * client's separate DELETE and INSERT cannot be distinguished from a move.
 */
export class DelayedDeletes {
  readonly #write: (change: TableRecord) => void;
  readonly #onPossibleMove: OnPossibleMove;
  /** Both maps are keyed by the OID of the root of the partition tree. */
  readonly #delayed = new Map<string, TableRecord>();
  readonly #unpaired = new Map<string, Unpaired>();
  #previous: Buffer | undefined;

  constructor(write: (change: TableRecord) => void, onPossibleMove: OnPossibleMove) {
    this.#write = write;
    this.#onPossibleMove = onPossibleMove;
  }

  get isEmpty(): boolean {
    return this.#delayed.size === 0;
  }

  /**
   * Writes or delays the change. The exception is an INSERT that completes a move between partitions: this then writes
   * nothing and returns the delayed DELETE, and the caller applies the pair.
   */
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
    const follows = deleted !== undefined && (deleted.record === previous || beforeInsert === true);
    const isMove = type === Message.insert && follows && deleted.table.info.oid !== oid;
    if (deleted !== undefined && !isMove) this.#writeUnpaired(root, deleted);
    // Report other possible source partitions even if `isMove` is true. The latest DELETE may have been run by a BEFORE
    // INSERT trigger, and the INSERT then belongs to an earlier DELETE.
    if (type === Message.insert) this.beforeInsert(change.table);
    if (isMove) return deleted;
    if (type === Message.delete) this.#delayed.set(root, change);
    else this.#write(change);
    return undefined;
  }

  /**
   * Call this before an INSERT into partition `table`. Reports the partitions that the row may have moved from, except
   * those already reported for `table`.
   */
  beforeInsert(table: TableStatements): void {
    const { root, oid, beforeInsert, writers } = table.info;
    if (typeof root !== 'string' || (beforeInsert !== true && typeof writers?.ofCheck !== 'string')) return;
    const unpaired = this.#unpaired.get(root);
    if (unpaired === undefined || unpaired.reported.get(oid) === unpaired.sources.size) return;
    const sources = [...unpaired.sources].slice(unpaired.reported.get(oid)).filter((source) => source !== oid);
    unpaired.reported.set(oid, unpaired.sources.size);
    if (sources.length > 0) this.#onPossibleMove(sources, table);
  }

  #writeUnpaired(root: string, deleted: TableRecord): void {
    const unpaired: Unpaired = this.#unpaired.get(root) ?? { sources: new Set(), reported: new Map() };
    this.#unpaired.set(root, unpaired);
    unpaired.sources.add(deleted.table.info.oid);
    this.#write(deleted);
  }

  flush(): void {
    for (const [root, change] of this.#delayed) this.#writeUnpaired(root, change);
    this.#delayed.clear();
  }

  /**
   * Flushes the delayed DELETEs and forgets the unpaired ones. Called between the transactions of a group: when a row
   * moves to another partition, its DELETE and its INSERT are always in the same transaction.
   */
  endTransaction(): void {
    this.flush();
    this.#unpaired.clear();
  }
}
