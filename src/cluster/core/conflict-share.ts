/** Transactions over which the share is taken, roughly. */
const SPAN = 32;

/** How many of this node's latest transactions have lost a conflict when they were prepared already. */
export class ConflictShare {
  #share = 0;

  get value(): number {
    return this.#share;
  }

  lost(): void {
    this.#share += (1 - this.#share) / SPAN;
  }

  committed(transactions: number): void {
    this.#share *= (1 - 1 / SPAN) ** transactions;
  }
}
