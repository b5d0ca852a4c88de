/** The limit on the work of one analysis. A unit is about the work for one node of a parse tree. */
const MAX_UNITS = 300_000;
/** Copying or scanning this many characters costs one unit of the budget. */
const CHARACTERS_PER_UNIT = 16;

/**
 * Limits the time spent analyzing one statement. A limit on the statement's length is not enough, because the work
 * grows with the number of clauses times the number of schema objects involved.
 */
export class Budget {
  #left = MAX_UNITS;

  /** Throws RangeError when the budget is used up. A stack overflow throws the same type of error. */
  spend(units: number): void {
    this.#left -= units;
    if (this.#left < 0) throw new RangeError('the statement is too complex to analyze');
  }

  spendOn(text: string | Buffer): void {
    this.spend(1 + text.length / CHARACTERS_PER_UNIT);
  }
}
