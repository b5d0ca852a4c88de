import { Transform } from 'node:stream';
import { lengthAt } from './codes.ts';

const HEADER = 5;

/** Whether to forward a message. `before` is sent ahead of the message, or in its place if the message is dropped. */
export type FilterAction = boolean | { readonly before: Buffer; readonly passes: boolean };

/**
 * Filters the protocol messages in one direction of a connection. `decide` receives up to the first `headBytes` bytes
 * of each message, and returns whether to forward it. The rest of a message is never buffered, however long it is. If
 * `decide` throws, the stream fails with that error.
 */
export class MessageFilter extends Transform {
  readonly #headBytes: () => number;
  readonly #decide: (head: Buffer) => FilterAction;
  /** The buffered beginning of a message, which is still too short to pass to `decide`. */
  #head: Buffer = Buffer.alloc(0);
  /** The number of bytes of the current message that remain to be forwarded or dropped. */
  #left = 0;
  #isPassed = true;

  constructor(headBytes: () => number, decide: (head: Buffer) => FilterAction) {
    super();
    this.#headBytes = headBytes;
    this.#decide = decide;
  }

  override _transform(chunk: Buffer, _encoding: string, done: (error?: Error) => void): void {
    try {
      this.#take(chunk);
    } catch (error) {
      return done(error as Error);
    }
    done();
  }

  #take(chunk: Buffer): void {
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
      if (length < HEADER) throw new Error('a message has an invalid length');
      const end = at + Math.min(length, this.#headBytes());
      if (end > bytes.length) break;
      const verdict = this.#decide(bytes.subarray(at, end));
      if (typeof verdict !== 'boolean') {
        this.push(Buffer.concat([bytes.subarray(from, at), verdict.before]));
        from = at;
      }
      this.#isPassed = typeof verdict === 'boolean' ? verdict : verdict.passes;
      this.#left = length;
    }
    if (at > from) this.push(bytes.subarray(from, at));
    this.#head = bytes.subarray(at);
  }
}
