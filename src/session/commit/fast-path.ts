import type { HashedReach, Words } from '../../sql/reach.ts';

/** Whether all statements of a transaction are confined (sql/reach.ts), by one and the same knowledge of the schema. */
export class Confinement {
  /** Object ids of those that it may have taken values of. */
  readonly sequences: number[] = [];
  #reach: HashedReach | undefined;
  #isBroken = false;
  #isReliedOn = false;

  /** True if the short probe has skipped its scan of the catalogs. */
  get isReliedOn(): boolean {
    return this.#isReliedOn;
  }

  /** The short probe is about to take the fast path. Returns the sequences that it must check, as an SQL array. */
  relyOn(): string {
    this.#isReliedOn = true;
    return `{${this.sequences.join(',')}}`;
  }

  /** A statement is about to be sent; `words` is undefined where they are not known. */
  add(reach: HashedReach | undefined, words: Words | undefined): void {
    if (this.#isBroken) return;
    this.#reach ??= reach;
    if (words === undefined || reach === undefined || reach !== this.#reach || !reach.confines(words)) {
      this.#isBroken = true;
      return;
    }
    for (const sequence of reach.sequencesOf(words))
      if (!this.sequences.includes(sequence)) this.sequences.push(sequence);
  }

  /** To be asked again when the statements have run: one may have waited for a trigger to be made. */
  holds(reach: HashedReach | undefined): boolean {
    return !this.#isBroken && reach !== undefined && reach === this.#reach;
  }
}
