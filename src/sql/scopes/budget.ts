/** A unit is about the work for one node of a parse tree. */
const MOST_UNITS = 300_000;
/** So many characters take a unit to copy or scan. */
const CHARACTERS = 16;

/**
 * Bounds the time for which one statement occupies the thread. A limit on its length does not, because its parts
 * multiply with each other and with the schema.
 */
export class Budget {
  #left = MOST_UNITS;

  /** Throws RangeError when the budget is used up, as an exhausted stack does. */
  spend(units: number): void {
    this.#left -= units;
    if (this.#left < 0) throw new RangeError('the statement is too complex to analyze');
  }

  spendOn(text: string): void {
    this.spend(1 + text.length / CHARACTERS);
  }
}
