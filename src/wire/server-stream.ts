import { Backend, lengthAt, MalformedMessage } from './codes.ts';

const HEADER = 5;

export interface ServerSink {
  /**
   * Called for each message for which `wants` returned false, possibly before its body has arrived. Returns true to
   * forward the message, or false to drop it. Of consecutive forwarded rows, only the first may cause a call.
   */
  stream(type: number): boolean;
  /**
   * Receives a complete message that `wants` has selected. Returns true to forward it unchanged, or false if the sink
   * has handled it.
   */
  whole(type: number, message: Buffer): boolean;
  /** Receives the ranges of bytes to send to the client, in order. */
  forward(bytes: Buffer, start: number, end: number): void;
  /** Whether a message should be buffered and passed to `whole`. `length` includes the header. */
  wants(type: number, length: number): boolean;
  /** Called before `whole`. If it returns true, this message and all later bytes wait for `ServerStream.resume`. */
  holds?(type: number, message: Buffer): boolean;
}

/**
 * Splits a server's byte stream into protocol messages. The messages that the sink wants are delivered whole. All
 * others are forwarded in ranges of the received chunks, so result rows are neither copied nor buffered.
 */
export class ServerStream {
  readonly #sink: ServerSink;
  /** The bytes received so far of an incomplete header, or of an incomplete message that the sink wants. */
  #partial: Buffer[] = [];
  #partialLength = 0;
  /** The number of remaining bytes of the message being streamed. They are dropped unless `#forwarding` is set. */
  #rest = 0;
  #forwarding = false;
  /** The message that the sink holds back, and copies of the bytes after it. */
  #held: { readonly message: Buffer; readonly later: Buffer[] } | undefined;

  constructor(sink: ServerSink) {
    this.#sink = sink;
  }

  /** Whether only a part of the current message has been forwarded so far. */
  get midMessage(): boolean {
    return this.#rest > 0 && this.#forwarding;
  }

  get isHeld(): boolean {
    return this.#held !== undefined;
  }

  /** Delivers the message that the sink has held back, and continues after it. */
  resume(): void {
    if (this.#held === undefined) return;
    const { message, later } = this.#held;
    this.#held = undefined;
    if (this.#sink.whole(message[0], message)) this.#sink.forward(message, 0, message.length);
    for (const chunk of later) this.push(chunk);
  }

  /** Passes a wanted message to the sink. Returns false if the sink holds it back, with the rest of the chunk. */
  #deliver(bytes: Buffer, start: number, end: number): boolean {
    const message = bytes.subarray(start, end);
    if (this.#sink.holds?.(message[0], message) === true) {
      this.#held = { message: Buffer.from(message), later: [Buffer.from(bytes.subarray(end))] };
      return false;
    }
    if (this.#sink.whole(message[0], message)) this.#sink.forward(bytes, start, end);
    return true;
  }

  /**
   * Processes received bytes. The caller may reuse the chunk as soon as its forwarded ranges have been written. Throws
   * MalformedMessage on an invalid message length.
   */
  push(chunk: Buffer): void {
    let at = 0;
    if (this.#rest > 0) at = this.#passRest(chunk, 0);
    if (this.#partialLength > 0) at = this.#complete(chunk, at);
    if (this.#held !== undefined) return void this.#held.later.push(Buffer.from(chunk.subarray(at)));
    while (at < chunk.length) {
      if (at + HEADER > chunk.length) return this.#bufferPartial(chunk.subarray(at));
      const end = at + 1 + lengthAt(chunk, at + 1);
      const type = chunk[at];
      if (end < at + HEADER) throw new MalformedMessage(type);
      if (this.#sink.wants(type, end - at)) {
        if (end > chunk.length) return this.#bufferPartial(chunk.subarray(at));
        if (!this.#deliver(chunk, at, end)) return;
      } else {
        this.#forwarding = this.#sink.stream(type);
        this.#rest = end - at;
        at = this.#passRest(chunk, at);
        if (this.#forwarding && (type === Backend.dataRow || type === Backend.copyData))
          at = this.#passMore(chunk, at, type);
        continue;
      }
      at = end;
    }
  }

  /** Forwards consecutive complete messages of the given type as one range, and returns the offset after the last. */
  #passMore(chunk: Buffer, from: number, type: number): number {
    let at = from;
    while (at + HEADER <= chunk.length && chunk[at] === type) {
      const end = at + 1 + lengthAt(chunk, at + 1);
      if (end > chunk.length || end < at + HEADER) break;
      at = end;
    }
    if (at > from) this.#sink.forward(chunk, from, at);
    return at;
  }

  #passRest(chunk: Buffer, at: number): number {
    const end = Math.min(at + this.#rest, chunk.length);
    this.#rest -= end - at;
    if (this.#forwarding && end > at) this.#sink.forward(chunk, at, end);
    return end;
  }

  /** Buffers a part of an incomplete message. The bytes are copied, because the next read overwrites the chunk. */
  #bufferPartial(bytes: Buffer): void {
    if (bytes.length === 0) return;
    this.#partial.push(Buffer.from(bytes));
    this.#partialLength += bytes.length;
  }

  /** Continues the incomplete message in `#partial`, and returns the offset up to which the chunk was consumed. */
  #complete(chunk: Buffer, from: number): number {
    let at = from;
    if (this.#partialLength < HEADER) {
      at = Math.min(chunk.length, from + HEADER - this.#partialLength);
      this.#bufferPartial(chunk.subarray(from, at));
      if (this.#partialLength < HEADER) return at;
    }
    if (this.#partial[0].length < HEADER) this.#partial = [Buffer.concat(this.#partial)];
    const head = this.#partial[0];
    const length = 1 + lengthAt(head, 1);
    const type = head[0];
    if (length < HEADER) throw new MalformedMessage(type);
    if (!this.#sink.wants(type, length)) {
      this.#clearPartial();
      this.#forwarding = this.#sink.stream(type);
      if (this.#forwarding) this.#sink.forward(head, 0, head.length);
      this.#rest = length - head.length;
      return this.#passRest(chunk, at);
    }
    const missing = length - this.#partialLength;
    const end = Math.min(chunk.length, at + missing);
    this.#bufferPartial(chunk.subarray(at, end));
    if (this.#partialLength < length) return end;
    const message = Buffer.concat(this.#partial);
    this.#clearPartial();
    this.#deliver(message, 0, message.length);
    return end;
  }

  #clearPartial(): void {
    this.#partial = [];
    this.#partialLength = 0;
  }
}

/**
 * Whether the server can send this type of message at any time; see "Asynchronous Operations" in PostgreSQL's manual.
 */
export function isAsynchronous(type: number): boolean {
  return type === Backend.notice || type === Backend.parameterStatus || type === Backend.notification;
}
