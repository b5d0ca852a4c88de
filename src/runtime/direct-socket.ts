import { readSync, writeSync } from 'node:fs';
import { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';

/** Bytes that one read takes at most. */
const READ_SIZE = 64 * 1024;
/** Reads of up to so many bytes are handed out in a view that is made once. */
const SHORT = 2048;

/** What all sockets read into: one event loop deals with one read at a time, and an idle socket needs no memory. */
const SHARED = Buffer.allocUnsafeSlow(READ_SIZE);
const VIEWS = new Array<Buffer | undefined>(SHORT + 1).fill(undefined);

const firstBytes = (length: number): Buffer =>
  length <= SHORT ? (VIEWS[length] ??= SHARED.subarray(0, length)) : SHARED.subarray(0, length);

/** What Node.js has behind a socket and does not document. Where it is not found, the socket's stream is used. */
interface Handle {
  readonly fd?: number;
  readonly useUserBuffer?: (buffer: Buffer) => void;
}

const handleOf = (socket: Socket): Handle | undefined => (socket as { _handle?: Handle | null })._handle ?? undefined;

/** Where a socket keeps its option `onread`, which net.Server does not give to the sockets that it accepts. */
const [BUFFER, ON_READ] = ['kBuffer', 'kBufferCb'].map((name) =>
  Object.getOwnPropertySymbols(new Socket()).find(({ description }) => description === name),
);

/**
 * Reads and writes a connected socket past its stream, which costs more than all that a session does with a query.
 * The stream still ends the connection, pauses it, and sends what the kernel does not take at once. TLS has its stream
 * only. Whoever writes to the stream behind the first `write` must not call that again.
 */
export class DirectSocket {
  readonly #socket: Socket;
  readonly #handle: Handle | undefined;
  /** Negative where there is none to write to, as on Windows. */
  readonly #descriptor: number;
  /** The stream may have something left to send, which nothing must overtake. */
  #mayBeBehind = true;
  /** Of what is read past the stream. */
  #take: ((chunk: Buffer) => void) | undefined;

  constructor(socket: Socket) {
    this.#socket = socket;
    this.#handle = socket instanceof TLSSocket ? undefined : handleOf(socket);
    this.#descriptor = this.#handle?.fd ?? -1;
  }

  /** The bytes are read over as soon as `take` has returned. */
  lend(take: (chunk: Buffer) => void): void {
    const socket = this.#socket;
    // What the stream has read already comes first.
    const isDirect = socket.readableLength === 0 && this.#handle?.useUserBuffer !== undefined;
    if (!isDirect || BUFFER === undefined || ON_READ === undefined) {
      socket.on('data', take);
      return;
    }
    Object.assign(socket, { [BUFFER]: SHARED, [ON_READ]: (length: number): void => take(firstBytes(length)) });
    this.#handle.useUserBuffer(SHARED);
    this.#take = take;
    // A paused stream reads on until its own buffer is full.
    if (socket.isPaused()) socket.pause();
  }

  /** The same where `take` may keep the bytes. */
  give(take: (chunk: Buffer) => void): void {
    this.lend((chunk) => take(lasting(chunk)));
  }

  /** Hands over what has come to a paused socket. False if there is nothing, or if only the stream can read it. */
  readNow(): boolean {
    if (this.#take === undefined || !this.#hasDescriptor) return false;
    let length = 0;
    // "Nothing there" comes as an error, whose stack would cost as much as several reads.
    const { stackTraceLimit } = Error;
    Error.stackTraceLimit = 0;
    try {
      length = readSync(this.#descriptor, SHARED, 0, READ_SIZE, null);
    } catch (error) {
      this.#onError(error);
    } finally {
      Error.stackTraceLimit = stackTraceLimit;
    }
    if (length > 0) this.#take(firstBytes(length));
    return length > 0;
  }

  /** The bytes may be lent ones. False when the socket asks for a pause until it emits 'drain'. */
  write(bytes: Buffer, start: number, end: number): boolean {
    const from = start + this.#writeAtOnce(bytes, start, end);
    if (from === end) return true;
    this.#mayBeBehind = true;
    return this.#socket.write(lasting(bytes.subarray(from, end)));
  }

  /** Answers how many bytes the kernel has taken. */
  #writeAtOnce(bytes: Buffer, start: number, end: number): number {
    if (!this.#hasDescriptor) return 0;
    this.#mayBeBehind &&= this.#socket.writableLength > 0;
    if (this.#mayBeBehind) return 0;
    try {
      return writeSync(this.#descriptor, bytes, start, end - start);
    } catch (error) {
      this.#onError(error);
      return 0;
    }
  }

  /** The descriptor of a socket that is closed may be another one's by now. */
  get #hasDescriptor(): boolean {
    return this.#descriptor >= 0 && handleOf(this.#socket) === this.#handle;
  }

  #onError(error: unknown): void {
    const { code } = error as NodeJS.ErrnoException;
    if (code !== 'EAGAIN' && code !== 'EINTR') this.#socket.destroy(error as Error);
  }
}

/** Bytes that no later read changes. */
function lasting(bytes: Buffer): Buffer {
  if (bytes.buffer !== SHARED.buffer) return bytes;
  const copy = Buffer.allocUnsafe(bytes.length);
  copy.set(bytes);
  return copy;
}
