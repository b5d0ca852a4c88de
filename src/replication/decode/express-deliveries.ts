import type { Gid, Lsn } from '../../runtime/ids.ts';
import type { TransactionRecords } from './transaction-records.ts';

/** A prepared transaction that the express reader has received. */
export interface ExpressTransaction {
  readonly gid: Gid;
  readonly xid: number;
  /** The LSNs just before and just after the PREPARE record. */
  readonly before: Lsn;
  readonly end: Lsn;
  readonly records: TransactionRecords;
  /** The bytes that `records` has emitted. */
  readonly chunks: Buffer[];
  hasDdl: boolean;
  hasNestedDdl: boolean;
}

/**
 * The transactions that a decoder has taken from the express reader. The decoder must not report them again when its
 * own stream reaches them, and must keep its slot before those whose changes are still needed.
 */
export class ExpressDeliveries {
  /** The end LSN of each transaction that the decoder's own stream may not have passed yet. */
  readonly #ahead = new Map<Gid, Lsn>();
  /** The LSN before the PREPARE record of each transaction whose changes are still needed. */
  readonly #needed = new Map<Gid, Lsn>();

  add({ gid, before, end }: Pick<ExpressTransaction, 'gid' | 'before' | 'end'>): void {
    this.#ahead.set(gid, end);
    this.#needed.set(gid, before);
  }

  has(gid: Gid): boolean {
    return this.#ahead.has(gid);
  }

  get areFinished(): boolean {
    return this.#needed.size === 0;
  }

  /** Records that a transaction's changes are no longer needed. Returns false if the transaction is not listed. */
  finish(gid: Gid): boolean {
    return this.#needed.delete(gid);
  }

  /** Forgets the transactions that the decoder's own stream has passed. They were added in the order of the WAL. */
  forgetUpTo(received: Lsn): void {
    for (const [gid, end] of this.#ahead) {
      if (end > received) return;
      this.#ahead.delete(gid);
    }
  }

  /** Returns the highest LSN up to `position` from which the slot can decode all needed transactions again. */
  confirmable(position: Lsn): Lsn {
    return [...this.#needed.values()].reduce((lowest, before) => (before < lowest ? before : lowest), position);
  }
}
