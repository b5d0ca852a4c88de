/** The approximate number of transactions that the moving average covers. */
const WINDOW = 32;

/** A moving average of the fraction of this node's transactions that lose a conflict after they are prepared. */
export class ConflictRate {
  #rate = 0;

  get value(): number {
    return this.#rate;
  }

  lost(): void {
    this.#rate += (1 - this.#rate) / WINDOW;
  }

  committed(transactions: number): void {
    this.#rate *= (1 - 1 / WINDOW) ** transactions;
  }
}
