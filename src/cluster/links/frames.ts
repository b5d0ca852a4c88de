import type { Socket } from 'node:net';
import { DirectSocket } from '../../runtime/direct-socket.ts';

/** The maximum size of a frame in bytes. A larger length means a broken or hostile peer. */
const MAX_FRAME = 256 * 1024 * 1024;

/** A peer sent malformed data. The rest of the stream cannot be parsed either, so the connection must be closed. */
export class Unreadable extends Error {
  override readonly name = 'Unreadable';
}

/**
 * Writes length-prefixed frames to a socket: `[u32 length of the body][body]`. All frames of one event-loop iteration
 * are sent in one write, because most of the cost of a small message is its system call.
 */
export class FrameWriter {
  readonly #socket: Socket;
  readonly #direct: DirectSocket;
  #pending: Buffer[] = [];
  #scheduled = false;

  constructor(socket: Socket) {
    this.#socket = socket;
    this.#direct = new DirectSocket(socket);
  }

  /** The number of bytes that were written to the socket but not yet accepted by the kernel. */
  get backlog(): number {
    return this.#socket.writableLength;
  }

  send(body: Buffer): void {
    const header = Buffer.allocUnsafe(4);
    header.writeUInt32BE(body.length);
    this.#pending.push(header, body);
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => this.flush());
  }

  /** Writes the pending frames. Returns false if the caller should wait for the socket's `drain` event. */
  flush(): boolean {
    this.#scheduled = false;
    if (this.#pending.length === 0 || this.#socket.destroyed) return true;
    const isOneLarge = this.#pending.length === 2 && this.#pending[1].length > 65536;
    let ready = true;
    for (const part of isOneLarge ? this.#pending : [Buffer.concat(this.#pending)])
      ready = this.#direct.write(part, 0, part.length);
    this.#pending = [];
    return ready;
  }
}

/** Splits a byte stream into frames. The buffer passed to `onFrame` is valid only during that call. */
export class FrameReader {
  readonly #onFrame: (body: Buffer) => void;
  #buffered: Buffer[] = [];
  #bufferedLength = 0;
  #needed = 4;

  constructor(onFrame: (body: Buffer) => void) {
    this.#onFrame = onFrame;
  }

  /** Throws `Unreadable` when the peer announces a frame above the limit. */
  push(chunk: Buffer): void {
    let bytes = chunk;
    if (this.#bufferedLength > 0) {
      this.#buffered.push(chunk);
      this.#bufferedLength += chunk.length;
      if (this.#bufferedLength < this.#needed) return;
      bytes = Buffer.concat(this.#buffered);
      this.#buffered = [];
      this.#bufferedLength = 0;
    }
    let offset = 0;
    this.#needed = 4;
    while (bytes.length - offset >= 4) {
      const length = bytes.readUInt32BE(offset);
      if (length > MAX_FRAME) throw new Unreadable(`frame of ${length} bytes exceeds the limit`);
      if (bytes.length - offset - 4 < length) {
        this.#needed = 4 + length;
        break;
      }
      this.#onFrame(bytes.subarray(offset + 4, offset + 4 + length));
      offset += 4 + length;
    }
    if (offset < bytes.length) {
      this.#buffered = [bytes.subarray(offset)];
      this.#bufferedLength = bytes.length - offset;
    }
  }
}
