import type { HashedSideEffects, WordHashes } from '../../sql/side-effects.ts';

/**
 * Tracks whether a transaction qualifies for the fast path. All its statements must pass side-effect analysis
 * (sql/side-effects.ts) under the same version of the schema.
 */
export class FastPath {
  /** The OIDs of the sequences from which the transaction may have taken values. */
  readonly sequences: number[] = [];
  #sideEffects: HashedSideEffects | undefined;
  /** The words that were analyzed last. Bind and Execute pass the same array. */
  #lastWords: WordHashes | undefined;
  #isRuledOut = false;
  #isReliedOn = false;
  #locksBeyondChanges = false;

  /** True if a statement without a locking clause may have taken a row lock that its changes do not imply. */
  get locksBeyondChanges(): boolean {
    return this.#locksBeyondChanges;
  }

  /** True if the probe was told to take the fast path, and so to skip its check for catalog writes. */
  get isReliedOn(): boolean {
    return this.#isReliedOn;
  }

  /** Records that the probe takes the fast path. Returns the sequences that it must still check, as an SQL array. */
  relyOn(): string {
    this.#isReliedOn = true;
    return `{${this.sequences.join(',')}}`;
  }

  /**
   * Analyzes a statement that is about to be sent. `words` has the hashes of the words in its text. If it is undefined,
   * the transaction cannot take the fast path.
   */
  add(sideEffects: HashedSideEffects | undefined, words: WordHashes | undefined): void {
    if (this.#isRuledOut || (words === this.#lastWords && this.qualifies(sideEffects))) return;
    this.#lastWords = words;
    this.#sideEffects ??= sideEffects;
    if (
      words === undefined ||
      sideEffects === undefined ||
      sideEffects !== this.#sideEffects ||
      !sideEffects.allowsFastPath(words)
    ) {
      this.#isRuledOut = true;
      return;
    }
    this.#locksBeyondChanges ||= sideEffects.locksBeyondChanges(words);
    for (const sequence of sideEffects.sequencesOf(words))
      if (!this.sequences.includes(sequence)) this.sequences.push(sequence);
  }

  /**
   * Whether the transaction still qualifies. Check this again after the statements have run, because a statement may
   * have waited for a concurrent CREATE TRIGGER and then fired the new trigger.
   */
  qualifies(sideEffects: HashedSideEffects | undefined): boolean {
    return !this.#isRuledOut && sideEffects !== undefined && sideEffects === this.#sideEffects;
  }
}
