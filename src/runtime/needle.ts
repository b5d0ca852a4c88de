/** From so many bytes on the native search is worth its call. */
const LONG = 512;

/** A word that every statement is searched for: this skips most bytes and allocates nothing (Horspool's search). */
export class Needle {
  readonly #word: Buffer;
  /** How far the word can move on when this byte stands under its last one. */
  readonly #shifts: Uint8Array;

  /** Of at most 255 bytes. */
  constructor(word: string) {
    this.#word = Buffer.from(word);
    const last = this.#word.length - 1;
    this.#shifts = new Uint8Array(256).fill(last + 1);
    for (let i = 0; i < last; i++) this.#shifts[this.#word[i]] = last - i;
  }

  /** Where in `bytes` the word first stands between `start` and `end`; -1 if nowhere. */
  find(bytes: Buffer, start: number, end: number): number {
    const word = this.#word;
    if (end - start > LONG) return bytes.subarray(0, end).indexOf(word, start);
    const last = word.length - 1;
    for (let at = start; at + last < end; at += this.#shifts[bytes[at + last]]) {
      let i = last;
      while (i >= 0 && bytes[at + i] === word[i]) i--;
      if (i < 0) return at;
    }
    return -1;
  }
}
