import { lengthAt, ProtocolViolation } from './codes.ts';

const HEADER = 5;
/** PostgreSQL's limit for one message. */
const MAX_LENGTH = 0x3fffffff;

/** A protocol message, or a part of a long one. */
export interface Piece {
  readonly type: number;
  readonly bytes: Buffer;
  readonly isFirst: boolean;
  readonly isLast: boolean;
}

export const asPiece = (bytes: Buffer): Piece => ({ type: bytes[0], bytes, isFirst: true, isLast: true });

export const isWhole = ({ isFirst, isLast }: Piece): boolean => isFirst && isLast;

/** Copies a message that is kept for long, and would otherwise retain its whole chunk or Node.js's buffer pool. */
export const detached = (bytes: Buffer): Buffer => Buffer.from(new Uint8Array(bytes).buffer);

/** Splits a byte stream in either direction into pieces that the caller may keep. */
export class MessageSplitter {
  readonly #limit: number;
  #partial: Buffer[] = [];
  #buffered = 0;
  /** The bytes that must be buffered before the next piece is available. */
  #needed = 0;
  /** The type and the outstanding bytes of the long message in progress. */
  #type = 0;
  #rest = 0;

  /** A message of up to `limit` bytes is one piece. The first piece of a longer message has at least that many. */
  constructor(limit: number) {
    this.#limit = limit;
  }

  get buffered(): number {
    return this.#buffered;
  }

  /** The caller must not modify the chunk afterwards. Throws ProtocolViolation on an impossible length. */
  push(chunk: Buffer): Piece[] {
    const pieces: Piece[] = [];
    if (this.#buffered > 0) {
      this.#partial.push(chunk);
      this.#buffered += chunk.length;
      if (this.#buffered < this.#needed) return pieces;
      chunk = Buffer.concat(this.#partial.splice(0));
      this.#buffered = 0;
    }
    for (let at = 0; at < chunk.length;) {
      const available = chunk.length - at;
      const isFirst = this.#rest === 0;
      if (isFirst) {
        const length = available < HEADER ? HEADER : 1 + lengthAt(chunk, at + 1);
        if (length < HEADER || length > MAX_LENGTH) throw new ProtocolViolation('invalid message length');
        this.#needed = Math.min(length, this.#limit);
        if (available < this.#needed) {
          this.#partial.push(chunk.subarray(at));
          this.#buffered = available;
          break;
        }
        this.#type = chunk[at];
        this.#rest = length;
      }
      const taken = Math.min(available, this.#rest);
      this.#rest -= taken;
      const bytes = taken === chunk.length ? chunk : chunk.subarray(at, at + taken);
      pieces.push({ type: this.#type, bytes, isFirst, isLast: this.#rest === 0 });
      at += taken;
    }
    return pieces;
  }
}
