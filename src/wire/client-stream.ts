import { Frontend, lengthAt, MessageTooLong, ProtocolViolation } from './codes.ts';

const HEADER = 5;

/**
 * A message of more than this many bytes is assembled in shared memory as it arrives, so that other threads can read
 * it; see sql/background.ts.
 */
const LARGE_MESSAGE = 256 * 1024;

/** Room behind a large message for those that follow it, such as Bind and Sync. Joining them would copy it. */
const ROOM_BEHIND = 64 * 1024;

/**
 * PostgreSQL's PQ_SMALL_MESSAGE_LIMIT. It applies to all message types except LONG_MESSAGE_TYPES, which carry SQL text
 * or data.
 */
const SMALL_MESSAGE_LIMIT = 10_000;
const LONG_MESSAGE_TYPES: ReadonlySet<number> = new Set([
  ...[Frontend.query, Frontend.parse, Frontend.bind, Frontend.functionCall, Frontend.copyData, Frontend.password],
]);

/**
 * Splits a client's byte stream into protocol messages, without copying a message that arrives in one chunk. `next`
 * exposes a message as the range from `start` to `end` of `bytes`, which is valid until the following `next` or `push`.
 * Only a CopyData message can be exposed in parts, over several calls of `next`, so that it never has to fit in memory.
 */
export class ClientStream {
  bytes: Buffer = Buffer.alloc(0);
  type = 0;
  start = 0;
  end = 0;

  readonly #limit: number;
  #position = 0;
  #rest = 0;
  /** The number of bytes yet to arrive of a CopyData message that `dropRest` has abandoned. They will be discarded. */
  #toDiscard = 0;
  #tail: Buffer[] = [];
  #tailLength = 0;
  /** The buffer for a large message that has not been consumed. `bytes` is the part that has been filled. */
  #large: Buffer | undefined;
  #taken = 0;
  #received = 0;

  /** A message longer than `limit` is a protocol violation. The default is PostgreSQL's own limit of 1 GB. */
  constructor(limit = 0x3fffffff) {
    this.#limit = limit;
  }

  /** The number of received bytes that `next` has not consumed. */
  get buffered(): number {
    return this.bytes.length - this.#position + this.#tailLength;
  }

  /** The number of bytes of the current CopyData message that later calls of `next` will deliver. */
  get rest(): number {
    return this.#rest;
  }

  /** The number of messages that `next` has delivered. */
  get taken(): number {
    return this.#taken;
  }

  /** The number of bytes that the client has sent. */
  get received(): number {
    return this.#received;
  }

  /** The position of the next message among the bytes that the client has sent. */
  get consumed(): number {
    return this.#received - this.buffered;
  }

  /** Appends received bytes. The stream keeps a reference to the chunk, so the caller must not modify it afterwards. */
  push(chunk: Buffer): void {
    this.#received += chunk.length;
    if (this.#toDiscard > 0) {
      const dropped = Math.min(this.#toDiscard, chunk.length);
      this.#toDiscard -= dropped;
      chunk = chunk.subarray(dropped);
    }
    if (this.#position > 0) this.#large = undefined;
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

  /** Inserts bytes before all unconsumed input. Call it only at a message boundary. */
  unshift(chunk: Buffer): void {
    this.bytes = Buffer.concat([chunk, this.bytes.subarray(this.#position), ...this.#tail]);
    this.#position = 0;
    this.#tail = [];
    this.#tailLength = 0;
    this.#large = undefined;
  }

  /** Makes `next` deliver the current message again. The message must be complete. */
  putBack(): void {
    this.#position = this.start;
    this.#taken--;
  }

  /** Consumes and returns all buffered input, including any incomplete message. Call it only at a message boundary. */
  takeAll(): Buffer {
    this.#gather();
    const all = this.bytes.subarray(this.#position);
    this.#position = this.bytes.length;
    return all;
  }

  /** Discards the rest of a partly read CopyData message, including the bytes that have not arrived yet. */
  dropRest(): void {
    const here = Math.min(this.#rest, this.buffered);
    if (here > 0) this.#gather();
    this.#position += here;
    this.#toDiscard += this.#rest - here;
    this.#rest = 0;
  }

  /** Advances to the next message; false if it has not arrived. Throws ProtocolViolation on an impossible length. */
  next(): boolean {
    if (this.#rest > 0) return this.#continue();
    if (!this.#have(HEADER)) return false;
    const at = this.#position;
    const type = this.bytes[at];
    const length = this.#lengthAt(at);
    if (!this.#have(length) && type !== Frontend.copyData) return this.#allocateLarge(length);
    this.#expose(type, length);
    return true;
  }

  /** Returns the type of the next message without consuming it, or undefined if `next` would return false. */
  peek(): number | undefined {
    if (this.#rest > 0) return this.buffered > 0 ? Frontend.copyData : undefined;
    if (!this.#have(HEADER)) return undefined;
    const type = this.bytes[this.#position];
    if (type === Frontend.copyData) return type;
    const length = this.#lengthAt(this.#position);
    if (this.#have(length)) return type;
    this.#allocateLarge(length);
    return undefined;
  }

  /** Whether `next` needs further input. Unlike `peek`, this does not throw on an impossible length. */
  needsInput(): boolean {
    const hasHeader = this.#rest === 0 && this.#have(HEADER);
    if (hasHeader && !this.#isPossible(this.bytes[this.#position], lengthAt(this.bytes, this.#position + 1)))
      return false;
    return this.peek() === undefined;
  }

  /**
   * Calls `visit` for each complete buffered message, without consuming it, until `visit` returns true. Returns whether
   * that happened.
   */
  lookAhead(visit: (type: number, bytes: Buffer, start: number, end: number) => boolean): boolean {
    // `#gather` copies all unread input to the start of one buffer. That would invalidate the loop's offsets, so it
    // runs before the loop. If the position is already 0, the offsets stay valid, so the costly copy of a large buffer
    // can wait until the loop needs more bytes.
    if (this.#position > 0 || this.bytes.length <= LARGE_MESSAGE) this.#gather();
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

  /** Consumes all input up to `end`, an offset into `bytes` obtained from `lookAhead`. */
  skipTo(end: number): void {
    this.#position = end;
  }

  #lengthAt(at: number): number {
    const length = lengthAt(this.bytes, at + 1);
    if (this.#isPossible(this.bytes[at], length)) return length + 1;
    const isTooLong = length > this.#limit && LONG_MESSAGE_TYPES.has(this.bytes[at]);
    throw isTooLong ? new MessageTooLong() : new ProtocolViolation('invalid message length');
  }

  #isPossible(type: number, length: number): boolean {
    return length >= 4 && length <= this.#limit && (length <= SMALL_MESSAGE_LIMIT || LONG_MESSAGE_TYPES.has(type));
  }

  /**
   * Allocates the buffer for a large incomplete message, but only after LARGE_MESSAGE bytes of it have arrived. The
   * length in the header is not enough, because a client can declare any length without sending the data.
   */
  #allocateLarge(length: number): false {
    if (length <= LARGE_MESSAGE || this.buffered < LARGE_MESSAGE || this.#large !== undefined) return false;
    const large = Buffer.from(new SharedArrayBuffer(length + ROOM_BEHIND));
    let filled = 0;
    for (const part of [this.bytes.subarray(this.#position), ...this.#tail]) filled += part.copy(large, filled);
    this.#large = large;
    this.bytes = large.subarray(0, filled);
    this.#position = 0;
    this.#tail = [];
    this.#tailLength = 0;
    return false;
  }

  /** Copies a chunk into the buffer of the large message, and returns the bytes that do not fit. */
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

  /**
   * Returns whether `length` unconsumed bytes are available, and if so makes them contiguous in `bytes`. Chunks are
   * joined only once enough bytes have arrived.
   */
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
