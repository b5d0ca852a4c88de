import type { NameHashes } from './names.ts';
import type { WordHashes } from './side-effects.ts';

/**
 * Records at which `edition` each function or relation became a possible cause of writes, for example because a
 * function was made volatile. With that record, a prepared statement that was classified as a read can be checked again
 * without its text.
 */
export class UnsafeSince {
  /**
   * A version number. It increases whenever a function, relation or operator is added to those that may cause writes.
   */
  edition = 0;
  readonly #words = new Map<number, number>();
  #operators = 0;

  update(before: NameHashes, now: NameHashes): void {
    const edition = this.edition + 1;
    for (const set of ['volatile', 'tainted'] as const) {
      for (const word of before[set]) if (!now.volatile.has(word) && !now.tainted.has(word)) this.#words.delete(word);
      for (const word of now[set]) if (!before[set].has(word)) this.#words.set(word, (this.edition = edition));
    }
    const isRespelled = now.hasRespelledWriters && !before.hasRespelledWriters;
    if (isRespelled || now.operators.some((operator) => !before.operators.includes(operator)))
      this.#operators = this.edition = edition;
  }

  /**
   * Whether a statement that was classified as a read may write under the current schema. `edition` is the value of
   * `this.edition` at the time of the classification.
   */
  affects(edition: number, words: WordHashes | undefined): boolean {
    if (edition === this.edition) return false;
    return this.#operators > edition || (words?.some((word) => (this.#words.get(word) ?? 0) > edition) ?? true);
  }
}
