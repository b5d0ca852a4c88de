import { Transform } from 'node:stream';
import { lengthAt } from './codes.ts';

const HEADER = 5;

/**
 * Passes on the messages of one direction for which `passes` says so. That is shown the first `headBytes` of each, or
 * all of a shorter one; the rest is never kept, however long it is.
 */
export class MessageFilter extends Transform {
  readonly #headBytes: number;
  readonly #passes: (head: Buffer) => boolean;
  /** The beginning of a message that is not judged yet. */
  #head: Buffer = Buffer.alloc(0);
  /** Bytes to come of one that is. */
  #left = 0;
  #isPassed = true;

  constructor(headBytes: number, passes: (head: Buffer) => boolean) {
    super();
    this.#headBytes = headBytes;
    this.#passes = passes;
  }

  override _transform(chunk: Buffer, _encoding: string, done: (error?: Error) => void): void {
    const bytes = this.#head.length === 0 ? chunk : Buffer.concat([this.#head, chunk]);
    let [from, at] = [0, 0];
    for (;;) {
      const taken = Math.min(this.#left, bytes.length - at);
      if (!this.#isPassed && at > from) this.push(bytes.subarray(from, at));
      at += taken;
      this.#left -= taken;
      if (!this.#isPassed) from = at;
      if (bytes.length - at < HEADER) break;
      const length = 1 + lengthAt(bytes, at + 1);
      if (length < HEADER) return done(new Error('a message has an invalid length'));
      const end = at + Math.min(length, this.#headBytes);
      if (end > bytes.length) break;
      this.#isPassed = this.#passes(bytes.subarray(at, end));
      this.#left = length;
    }
    if (at > from) this.push(bytes.subarray(from, at));
    this.#head = bytes.subarray(at);
    done();
  }
}
