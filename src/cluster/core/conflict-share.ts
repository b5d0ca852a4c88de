/** The approximate number of transactions that the moving average covers. */
const SPAN = 32;

/** A moving average of the fraction of this node's transactions that lose a conflict after they are prepared. */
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
