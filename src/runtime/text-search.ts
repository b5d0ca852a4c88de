import { Needle } from './needle.ts';

/** A long text is searched in slices that begin this many bytes apart, counted from the start of its memory. */
const STEP = 512 * 1024;
/** The bytes that two slices share. A longer match may be missed. */
const OVERLAP = 64 * 1024;

/** Whether a text is too long to be searched without a pause. */
export const needsPauses = (length: number): boolean => length > STEP + OVERLAP;

type Test = (bytes: Buffer, start: number, end: number) => boolean;

const SEARCHES: TextSearch[] = [];

/**
 * A search through a client's text, which can have 1 GB. It remembers its results for the slices of a long text, so
 * after `searchAhead`, it examines only the two ends of any part of that text. Create it when its module is loaded.
 */
export class TextSearch {
  readonly #test: Test;
  /** The results by the offsets of the slices. The memory of a long text is never reused. */
  readonly #results = new WeakMap<ArrayBufferLike, Map<number, boolean>>();

  /** `test` must take linear time. */
  constructor(test: Test) {
    this.#test = test;
    SEARCHES.push(this);
  }

  /** Searches for a pattern. If `hints` are given, every match has one of them, and they rule out most texts faster. */
  static of(pattern: RegExp, ...hints: readonly string[]): TextSearch {
    const needles = hints.map((hint) => new Needle(hint));
    return new TextSearch(
      (bytes, start, end) =>
        (needles.length === 0 || needles.some((needle) => needle.find(bytes, start, end) >= 0)) &&
        pattern.test(bytes.toString('latin1', start, end)),
    );
  }

  finds(bytes: Buffer, start = 0, end = bytes.length): boolean {
    if (!needsPauses(end - start)) return this.#test(bytes, start, end);
    return this.inSlices(bytes, start, end).some((isFound) => isFound);
  }

  /** Yields the result for each slice. */
  *inSlices(bytes: Buffer, start: number, end: number): Generator<boolean> {
    const { buffer, byteOffset } = bytes;
    const results = this.#results.getOrInsertComputed(buffer, () => new Map());
    for (let at = start - ((byteOffset + start) % STEP); at + OVERLAP < end; at += STEP) {
      const [from, to] = [Math.max(at, start), Math.min(at + STEP + OVERLAP, end)];
      const test = (): boolean => this.#test(bytes, from, to);
      yield to - from === STEP + OVERLAP ? results.getOrInsertComputed(byteOffset + at, test) : test();
    }
  }
}

/** Runs all searches through a long text. Yields after each slice, so that the caller can pause. */
export function* searchAhead(text: Buffer): Generator<boolean> {
  for (const search of SEARCHES) yield* search.inSlices(text, 0, text.length);
}
