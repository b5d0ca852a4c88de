import type { HashedReach, Words } from '../../sql/reach.ts';

/**
 * Tracks whether a transaction qualifies for the fast path. All its statements must pass side-effect analysis
 * (sql/reach.ts) under the same version of the schema.
 */
export class Confinement {
  /** The OIDs of the sequences from which the transaction may have taken values. */
  readonly sequences: number[] = [];
  #reach: HashedReach | undefined;
  #isBroken = false;
  #isReliedOn = false;

  /** True if the short probe has skipped its scan of the catalogs. */
  get isReliedOn(): boolean {
    return this.#isReliedOn;
  }

  /**
   * Records that the short probe takes the fast path. Returns the sequences that the probe must check, as an SQL array.
   */
  relyOn(): string {
    this.#isReliedOn = true;
    return `{${this.sequences.join(',')}}`;
  }

  /** Analyzes a statement that is about to be sent. A statement whose `words` are unknown rules out the fast path. */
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

  /**
   * Whether the transaction still qualifies. Check this again after the statements have run, because a statement may
   * have waited for a concurrent CREATE TRIGGER and then fired the new trigger.
   */
  holds(reach: HashedReach | undefined): boolean {
    return !this.#isBroken && reach !== undefined && reach === this.#reach;
  }
}
