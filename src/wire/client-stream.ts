import { Frontend, lengthAt, ProtocolViolation } from './codes.ts';

const HEADER = 5;

/** Bytes. A longer message is put together while it arrives, where other threads can read it: see sql/background.ts. */
const LARGE = 256 * 1024;

/** PostgreSQL's PQ_SMALL_MESSAGE_LIMIT: for all messages but these, which carry texts and data. */
const SMALL = 10_000;
const LONG: ReadonlySet<number> = new Set([
  ...[Frontend.query, Frontend.parse, Frontend.bind, Frontend.functionCall, Frontend.copyData, Frontend.password],
]);

/**
 * Cuts what a client sends into messages ("Message Flow" of the protocol chapter) without copying what arrives whole.
 * `next` exposes the message at `start`..`end` of `bytes`, valid until the following `next` or `push`. CopyData alone
 * may be exposed in part: the rest of it then comes as `continuation` ranges, so that its length bounds no memory.
 */
export class ClientStream {
  bytes: Buffer = Buffer.alloc(0);
  type = 0;
  start = 0;
  end = 0;

  readonly #limit: number;
  #position = 0;
  /** Bytes of a CopyData message that were promised but have not arrived. */
  #rest = 0;
  /** The same of one that nobody wants any more. */
  #dropped = 0;
  #tail: Buffer[] = [];
  #tailLength = 0;
  /** A large message that is arriving: `bytes` is what there is of it. */
  #large: Buffer | undefined;
  #taken = 0;

  /** A message longer than `limit` is a protocol violation, as it is to PostgreSQL (1 GB). */
  constructor(limit = 0x3fffffff) {
    this.#limit = limit;
  }

  /** Bytes that have arrived and were not taken by `next`. */
  get buffered(): number {
    return this.bytes.length - this.#position + this.#tailLength;
  }

  /** Bytes that are still to come of the CopyData message that was exposed last. */
  get rest(): number {
    return this.#rest;
  }

  /** Counts the messages that `next` has exposed. */
  get taken(): number {
    return this.#taken;
  }

  /** The chunk must not be changed afterwards. */
  push(chunk: Buffer): void {
    if (this.#dropped > 0) {
      const dropped = Math.min(this.#dropped, chunk.length);
      this.#dropped -= dropped;
      chunk = chunk.subarray(dropped);
    }
    if (this.#large !== undefined) chunk = this.#fill(this.#large, chunk);
    if (chunk.length === 0) return;
    if (this.#position === this.bytes.length && this.#tailLength === 0) {
      this.bytes = chunk;
      this.#position = 0;
      return;
    }
    this.#tail.push(chunk);
    this.#tailLength += chunk.length;
  }

  /** Puts bytes before all that was not taken yet. Only between whole messages. */
  unshift(chunk: Buffer): void {
    this.bytes = Buffer.concat([chunk, this.bytes.subarray(this.#position), ...this.#tail]);
    this.#position = 0;
    this.#tail = [];
    this.#tailLength = 0;
    this.#large = undefined;
  }

  /** Has `next` expose the same whole message once more. */
  putBack(): void {
    this.#position = this.start;
    this.#taken--;
  }

  /** Takes all that has arrived, whole messages or not. Only between whole messages. */
  takeAll(): Buffer {
    this.#gather();
    const all = this.bytes.subarray(this.#position);
    this.#position = this.bytes.length;
    return all;
  }

  /** What is still to come of the message that was exposed last is never exposed. */
  dropRest(): void {
    const here = Math.min(this.#rest, this.buffered);
    if (here > 0) this.#gather();
    this.#position += here;
    this.#dropped += this.#rest - here;
    this.#rest = 0;
  }

  /** Advances to the next message; false if it has not arrived. Throws ProtocolViolation on an impossible length. */
  next(): boolean {
    if (this.#rest > 0) return this.#continue();
    if (!this.#have(HEADER)) return false;
    const at = this.#position;
    const type = this.bytes[at];
    const length = this.#lengthAt(at);
    if (!this.#have(length) && type !== Frontend.copyData) return this.#expect(length);
    this.#expose(type, length);
    return true;
  }

  /** The first byte of the message that `next` would expose; undefined when none has arrived whole. */
  peek(): number | undefined {
    if (this.#rest > 0) return this.buffered > 0 ? Frontend.copyData : undefined;
    if (!this.#have(HEADER)) return undefined;
    const type = this.bytes[this.#position];
    if (type === Frontend.copyData) return type;
    const length = this.#lengthAt(this.#position);
    if (this.#have(length)) return type;
    this.#expect(length);
    return undefined;
  }

  /**
   * Walks over the whole messages that `next` has not exposed, without taking them, until `visit` answers true.
   * Answers whether it did.
   */
  lookAhead(visit: (type: number, bytes: Buffer, start: number, end: number) => boolean): boolean {
    // One that begins with a large message is not copied for what stands behind that; offsets stay what they were if it
    // must be.
    if (this.#position > 0 || this.bytes.length <= LARGE) this.#gather();
    let at = this.#position;
    for (;;) {
      const length = at + HEADER <= this.bytes.length ? this.#lengthAt(at) : HEADER;
      if (at + length > this.bytes.length) {
        if (at + length > this.bytes.length + this.#tailLength) return false;
        this.#gather();
      } else {
        if (visit(this.bytes[at], this.bytes, at, at + length)) return true;
        at += length;
      }
    }
  }

  /** Takes everything up to `end`, an offset into `bytes` that `lookAhead` gave. */
  skipTo(end: number): void {
    this.#position = end;
  }

  #lengthAt(at: number): number {
    const length = lengthAt(this.bytes, at + 1);
    const isTooLong = length > this.#limit || (length > SMALL && !LONG.has(this.bytes[at]));
    if (length < 4 || isTooLong) throw new ProtocolViolation('invalid message length');
    return length + 1;
  }

  /**
   * Makes room for a large message that has begun to arrive. Not on the strength of its length alone, which anyone can
   * claim.
   */
  #expect(length: number): false {
    if (length <= LARGE || this.buffered < LARGE || this.#large !== undefined) return false;
    const large = Buffer.from(new SharedArrayBuffer(length));
    let filled = 0;
    for (const part of [this.bytes.subarray(this.#position), ...this.#tail]) filled += part.copy(large, filled);
    this.#large = large;
    this.bytes = large.subarray(0, filled);
    this.#position = 0;
    this.#tail = [];
    this.#tailLength = 0;
    return false;
  }

  /** Answers what comes behind the large message. */
  #fill(large: Buffer, chunk: Buffer): Buffer {
    const before = this.bytes.length;
    const copied = chunk.copy(large, before);
    this.bytes = large.subarray(0, before + copied);
    if (this.bytes.length === large.length) this.#large = undefined;
    return chunk.subarray(copied);
  }

  #expose(type: number, length: number): void {
    this.#taken++;
    this.type = type;
    this.start = this.#position;
    this.end = Math.min(this.#position + length, this.bytes.length);
    this.#rest = this.start + length - this.end;
    this.#position = this.end;
  }

  #continue(): boolean {
    if (!this.#have(1)) return false;
    this.#gather();
    this.type = Frontend.copyData;
    this.start = this.#position;
    this.end = Math.min(this.start + this.#rest, this.bytes.length);
    this.#rest -= this.end - this.start;
    this.#position = this.end;
    return true;
  }

  /** True when `length` bytes from the position are in `bytes`; joins the chunks only once enough have come. */
  #have(length: number): boolean {
    if (this.bytes.length - this.#position >= length) return true;
    if (this.buffered < length) return false;
    this.#gather();
    return true;
  }

  #gather(): void {
    if (this.#tailLength === 0) return;
    this.bytes = Buffer.concat([this.bytes.subarray(this.#position), ...this.#tail]);
    this.#position = 0;
    this.#tail = [];
    this.#tailLength = 0;
  }
}
