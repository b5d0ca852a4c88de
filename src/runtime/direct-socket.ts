import { readSync, writeSync } from 'node:fs';
import { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';

/** The maximum number of bytes in one read. */
const READ_SIZE = 64 * 1024;
/** A read of up to this many bytes is delivered in a cached view of the shared buffer, which avoids an allocation. */
const MAX_CACHED_VIEW = 2048;

/**
 * The read buffer of all sockets. Sharing is safe because the event loop handles one read at a time, and it means that
 * an idle socket needs no buffer.
 */
const SHARED = Buffer.allocUnsafeSlow(READ_SIZE);
const VIEWS = new Array<Buffer | undefined>(MAX_CACHED_VIEW + 1).fill(undefined);

const firstBytes = (length: number): Buffer =>
  length <= MAX_CACHED_VIEW ? (VIEWS[length] ??= SHARED.subarray(0, length)) : SHARED.subarray(0, length);

/** The undocumented native handle of a Node.js socket. */
interface Handle {
  readonly fd: number;
  useUserBuffer(buffer: Buffer): void;
}

const handleOf = (socket: Socket): Handle | undefined => (socket as { _handle?: Handle | null })._handle ?? undefined;

/**
 * The private symbols under which a socket stores its `onread` option. They are set directly, because net.Server cannot
 * pass that option to the sockets that it accepts.
 */
const [BUFFER, ON_READ] = ['kBuffer', 'kBufferCb'].map((name) => {
  const symbol = Object.getOwnPropertySymbols(new Socket()).find(({ description }) => description === name);
  if (symbol !== undefined) return symbol;
  throw new Error(`Node.js ${process.version} is not supported, because its sockets have no ${name}: use Node.js 26`);
});

/**
 * Reads and writes a connected socket directly, without its Node.js stream. The stream would cost more per query than
 * everything else that a session does. It is still used to pause and close the connection, and to send data that the
 * kernel does not accept immediately. A TLS socket always uses the stream.
 *
 * Do not write to the stream between two calls of `write`, because the data could be sent out of order.
 */
export class DirectSocket {
  readonly #socket: Socket;
  readonly #handle: Handle | undefined;
  /** The socket's file descriptor; negative if it is not available, as with TLS or on Windows. */
  readonly #descriptor: number;
  /** Whether the stream may still have queued data. A direct write must not overtake that data. */
  #mayHaveQueuedData = true;
  /** The callback for direct reads; undefined if the socket is read through its stream. */
  #onData: ((chunk: Buffer) => void) | undefined;

  constructor(socket: Socket) {
    this.#socket = socket;
    this.#handle = socket instanceof TLSSocket ? undefined : handleOf(socket);
    this.#descriptor = this.#handle?.fd ?? -1;
  }

  /**
   * Passes incoming data to the callback without copying. A chunk is valid only during the call, because the next read
   * overwrites it.
   */
  readBorrowed(onData: (chunk: Buffer) => void): void {
    const socket = this.#socket;
    // If the stream has already buffered some data, keep using the stream, so that the data arrives in order.
    if (this.#handle === undefined || socket.readableLength > 0) {
      socket.on('data', onData);
      return;
    }
    Object.assign(socket, { [BUFFER]: SHARED, [ON_READ]: (length: number): void => onData(firstBytes(length)) });
    this.#handle.useUserBuffer(SHARED);
    this.#onData = onData;
    // Pause again. Before `onread` was set above, `pause` let the stream keep reading until its buffer was full. With
    // `onread`, it stops the reads at once.
    if (socket.isPaused()) socket.pause();
  }

  /** Passes incoming data to the callback in chunks that the callback may keep. */
  readOwned(onData: (chunk: Buffer) => void): void {
    this.readBorrowed((chunk) => onData(copyIfShared(chunk)));
  }

  /**
   * Reads synchronously from a paused socket, and passes the data to the read callback. Returns false if there is no
   * data, or if the socket can only be read through its stream.
   */
  readNow(): boolean {
    if (this.#onData === undefined || !this.#hasDescriptor) return false;
    let length = 0;
    // readSync throws EAGAIN if there is no data. Capturing that error's stack trace would cost as much as several
    // reads.
    const { stackTraceLimit } = Error;
    Error.stackTraceLimit = 0;
    try {
      length = readSync(this.#descriptor, SHARED, 0, READ_SIZE, null);
    } catch (error) {
      this.#onError(error);
    } finally {
      Error.stackTraceLimit = stackTraceLimit;
    }
    if (length > 0) this.#onData(firstBytes(length));
    return length > 0;
  }

  /**
   * Writes a range of bytes, which may lie in the shared read buffer. Returns false if the caller should wait for the
   * socket's 'drain' event.
   */
  write(bytes: Buffer, start: number, end: number): boolean {
    const from = start + this.#writeDirectly(bytes, start, end);
    if (from === end) return true;
    this.#mayHaveQueuedData = true;
    return this.#socket.write(copyIfShared(bytes.subarray(from, end)));
  }

  /** Writes directly to the file descriptor if possible, and returns how many bytes the kernel accepted. */
  #writeDirectly(bytes: Buffer, start: number, end: number): number {
    if (!this.#hasDescriptor) return 0;
    this.#mayHaveQueuedData &&= this.#socket.writableLength > 0;
    if (this.#mayHaveQueuedData) return 0;
    try {
      return writeSync(this.#descriptor, bytes, start, end - start);
    } catch (error) {
      this.#onError(error);
      return 0;
    }
  }

  /** Whether the file descriptor is usable. After the socket has closed, the number may belong to another socket. */
  get #hasDescriptor(): boolean {
    return this.#descriptor >= 0 && handleOf(this.#socket) === this.#handle;
  }

  #onError(error: unknown): void {
    const { code } = error as NodeJS.ErrnoException;
    if (code !== 'EAGAIN' && code !== 'EINTR') this.#socket.destroy(error as Error);
  }
}

/** Returns bytes that no later read can overwrite: a copy, if they lie in the shared read buffer. */
function copyIfShared(bytes: Buffer): Buffer {
  if (bytes.buffer !== SHARED.buffer) return bytes;
  const copy = Buffer.allocUnsafe(bytes.length);
  copy.set(bytes);
  return copy;
}
