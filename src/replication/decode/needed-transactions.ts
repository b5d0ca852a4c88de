import type { Gid, Lsn } from '../../runtime/ids.ts';

/** The decoded transactions whose changes are still needed, in the order of the WAL. They hold the slot back. */
export class NeededTransactions {
  readonly #transactions: { readonly gid: Gid; readonly before: Lsn }[] = [];
  /** The transactions that have finished behind an unfinished one. */
  readonly #finished = new Set<Gid>();

  /** The LSN beyond which the slot must not advance, or undefined if no transaction is needed. */
  get before(): Lsn | undefined {
    return this.#transactions.at(0)?.before;
  }

  add(gid: Gid, before: Lsn): void {
    this.#transactions.push({ gid, before });
  }

  finish(gid: Gid): void {
    const transactions = this.#transactions;
    this.#finished.add(gid);
    while (transactions.length > 0 && this.#finished.delete(transactions[0].gid)) transactions.shift();
    if (transactions.length === 0) this.#finished.clear();
  }
}
