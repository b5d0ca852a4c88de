/** Above this many bytes, `Buffer.indexOf` is faster than a search in JavaScript, despite the cost of a native call. */
const NATIVE_SEARCH_THRESHOLD = 512;

/**
 * Searches buffers for a fixed word with Horspool's algorithm, which skips most bytes and allocates nothing. Used for
 * searches that run on every statement.
 */
export class Needle {
  readonly #word: Buffer;
  /** For each byte value, how far the search can advance if the last byte of the current window has that value. */
  readonly #shifts: Uint8Array;

  /** `word` must be at most 255 bytes long. */
  constructor(word: string) {
    this.#word = Buffer.from(word);
    const last = this.#word.length - 1;
    this.#shifts = new Uint8Array(256).fill(last + 1);
    for (let i = 0; i < last; i++) this.#shifts[this.#word[i]] = last - i;
  }

  /** Returns the offset of the word's first occurrence between `start` and `end`, or -1. */
  find(bytes: Buffer, start: number, end: number): number {
    const word = this.#word;
    if (end - start > NATIVE_SEARCH_THRESHOLD) return bytes.subarray(0, end).indexOf(word, start);
    const last = word.length - 1;
    for (let at = start; at + last < end; at += this.#shifts[bytes[at + last]]) {
      let i = last;
      while (i >= 0 && bytes[at + i] === word[i]) i--;
      if (i < 0) return at;
    }
    return -1;
  }
}
