import type { WordHashes } from './side-effects.ts';

const WORDS = 32;
const BIT_MASK = WORDS * 32 - 1;

/**
 * A Bloom filter of table names, hashed with `hashName`. A reader in another process may get a mixture of two versions,
 * and still finds a name that both have.
 */
export class TableFilter {
  static readonly BYTES = WORDS * 4;
  readonly #bits: Int32Array;

  constructor(buffer = new ArrayBuffer(TableFilter.BYTES), offset = 0) {
    this.#bits = new Int32Array(buffer, offset, WORDS);
  }

  clear(): void {
    this.#bits.fill(0);
  }

  /** Undefined stands for every table. */
  add(tables: WordHashes | undefined): void {
    if (tables === undefined) return void this.#bits.fill(-1);
    for (const hash of tables)
      for (const bit of [hash & BIT_MASK, (hash >>> 16) & BIT_MASK]) this.#bits[bit >> 5] |= 1 << bit;
  }

  mayHaveAny(words: WordHashes): boolean {
    return words.some((hash) => this.#has(hash & BIT_MASK) && this.#has((hash >>> 16) & BIT_MASK));
  }

  /** Returns whether this filter has changed. */
  copyFrom(other: TableFilter): boolean {
    if (this.#bits.every((bits, i) => bits === other.#bits[i])) return false;
    this.#bits.set(other.#bits);
    return true;
  }

  #has(bit: number): boolean {
    return (this.#bits[bit >> 5] & (1 << bit)) !== 0;
  }
}
