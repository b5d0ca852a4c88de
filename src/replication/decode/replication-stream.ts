import { formatLsn, ZERO_LSN, type Lsn } from '../../runtime/ids.ts';
import { PgError } from '../../runtime/errors.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { Backend } from '../../wire/codes.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { Message, readLsn } from '../pgoutput/messages.ts';

export interface StreamHandlers {
  /**
   * Receives one pgoutput message, at `[at, end)` of `bytes`. The buffer is valid only during the call. `position` is
   * the LSN of the message's WAL record, or 0. It is rounded to a number, because a bigint for each row is costly.
   */
  message(bytes: Buffer, at: number, end: number, position: number): void;
  /** Receives a "Primary keepalive message": the server has sent everything before this position. */
  keepalive(position: Lsn): void;
  /** Returns the LSN to confirm to the server. The slot can discard the WAL before it. */
  confirmed(): Lsn;
  closed(error: PgError): void;
  /**
   * Whether each status update requests a keepalive with the server's position. Without that, the walsender of an idle
   * database reports its position only every 30 seconds.
   */
  readonly requestsReply?: boolean;
  /**
   * Whether the walsender sends a keepalive only for each status update, and after QUIET_BYTES of WAL. Otherwise it
   * sends one after each WAL flush, in whichever database. Changes arrive at once in either case.
   */
  readonly isQuiet?: boolean;
}

/** Microseconds between the Unix epoch and PostgreSQL's, 2000-01-01. */
const POSTGRES_EPOCH = 946_684_800_000_000n;

const CONNECTION_FAILURE = '08006';

/** The number of consecutive row changes that indicates a large transaction, and turns on batched reads. */
const BATCH_THRESHOLD = 64;
/** The milliseconds between two batched reads of the socket. */
const BATCH_INTERVAL = 0.5;
const NEVER_NOTIFIED = new Int32Array(new SharedArrayBuffer(4));

/**
 * How far ahead of the walsender a quiet stream reports its write position. A walsender omits keepalives until it has
 * passed that position. The slot depends only on the flush position.
 */
const QUIET_BYTES = 1024n * 1024n;

const isRow = (type: number): boolean => type === Message.insert || type === Message.update || type === Message.delete;

/**
 * The client side of PostgreSQL's "Streaming Replication Protocol". Runs START_REPLICATION on a logical slot, and sends
 * the status updates that keep the stream alive.
 */
export class ReplicationStream {
  readonly #server: ServerConnection;
  readonly #handlers: StreamHandlers;
  /** The timer of the status updates; undefined until the server begins to stream. */
  #timer: NodeJS.Timeout | undefined;
  readonly #lifecycle = new Lifecycle();
  /** The number of row changes since the last message of another type. */
  #rows = 0;
  /**
   * Counts the rows of long runs of row changes, from the point at which a run has BATCH_THRESHOLD rows. Batched
   * reading ends as soon as a read does not increase this number.
   */
  #rowsOfRuns = 0;
  #isPaused = false;
  #isBatching = false;
  #batchReadAt = 0;
  /** The walsender's position in its last keepalive. */
  #position = ZERO_LSN;
  /** The write position that a quiet stream has last reported. */
  #quietUntil: bigint | undefined;

  /** `server` must be a replication connection to the slot's database. */
  constructor(server: ServerConnection, handlers: StreamHandlers) {
    this.#server = server;
    this.#handlers = handlers;
  }

  /** Resolves when the server begins to stream. Rejects with its error, which is 55006 if the slot is in use. */
  async start(
    slot: string,
    options: Readonly<Record<string, string>>,
    statusInterval: number,
    from = ZERO_LSN,
  ): Promise<void> {
    const list = Object.entries(options).map(([name, value]) => `${name} '${value}'`);
    const command = `START_REPLICATION SLOT "${slot}" LOGICAL ${formatLsn(from)} (${list.join(', ')})`;
    await new Promise<void>((resolve, reject) => {
      this.#server.request(new FrontendWriter().query(command).take(), {
        message: (type, bytes, start, end) => {
          if (type === Backend.copyData) return this.#receive(bytes, start + 5, end);
          if (this.#timer === undefined && !this.#lifecycle.isStopped()) this.#begin(statusInterval);
          resolve();
        },
        done: (error) => {
          if (this.#timer === undefined) reject(error ?? new Error('replication ended immediately'));
          else this.#onDone(error);
        },
      });
    });
  }

  /**
   * Marks the stream as started. Call this directly from the handler of the server's first message, not after an await,
   * because the same socket read may also contain the end of the stream.
   */
  #begin(statusInterval: number): void {
    this.#timer = setInterval(() => this.sendStatus(), statusInterval);
    this.#server.onClose((error) => {
      clearInterval(this.#timer);
      this.#handlers.closed(error);
    });
  }

  /**
   * Closes the connection when START_REPLICATION ends. After an error, the walsender releases the slot but stays
   * connected and waits for another command, so no close event would report the failure.
   */
  #onDone(error: PgError | undefined): void {
    if (this.#lifecycle.isStopped() || this.#server.closed !== undefined) return;
    clearInterval(this.#timer);
    this.#server.destroy();
    this.#handlers.closed(error ?? new PgError(CONNECTION_FAILURE, 'the server ended replication'));
  }

  get hasBegun(): boolean {
    return this.#timer !== undefined;
  }

  pause(): void {
    this.#isPaused = true;
    this.#server.pause();
  }

  resume(): void {
    this.#isPaused = false;
    if (!this.#isBatching) this.#server.resume();
  }

  /**
   * Reads the rows of a large transaction in batches. A walsender sends each row separately, and waking this process
   * for each row is costly for both sides. So the socket is paused, and read at most once every BATCH_INTERVAL.
   *
   * The wait between two reads blocks the event loop. A timer would take at least a millisecond, and by then the
   * walsender would have filled the buffer of a Unix-domain socket.
   */
  #readBatch(): void {
    this.#isBatching = true;
    this.#server.pause();
    setImmediate(() => {
      const left = this.#batchReadAt + BATCH_INTERVAL - performance.now();
      if (left > 0) Atomics.wait(NEVER_NOTIFIED, 0, 0, left);
      this.#batchReadAt = performance.now();
      const rowsBefore = this.#rowsOfRuns;
      if (!this.#isPaused && !this.#lifecycle.isStopped()) this.#server.readNow();
      if (this.#rowsOfRuns > rowsBefore) return this.#readBatch();
      this.#isBatching = false;
      if (!this.#isPaused || this.#lifecycle.isStopped()) this.#server.resume();
    });
  }

  stop(): void {
    this.#lifecycle.stop();
    clearInterval(this.#timer);
    if (this.#server.closed === undefined) this.sendStatus();
    this.#server.end();
  }

  /** Sends a "Standby status update" that reports the confirmed position. */
  sendStatus(): void {
    const confirmed = this.#handlers.confirmed();
    const isQuiet = this.#handlers.isQuiet === true;
    const requestsReply = (isQuiet || this.#handlers.requestsReply === true) && !this.#lifecycle.isStopped();
    if (confirmed === ZERO_LSN && !requestsReply) return;
    if (isQuiet) this.#quietUntil = this.#position + QUIET_BYTES;
    const message = Buffer.allocUnsafe(34);
    message[0] = 0x72;
    message.writeBigUInt64BE(this.#quietUntil ?? confirmed, 1);
    for (const at of [9, 17]) message.writeBigUInt64BE(confirmed, at);
    message.writeBigInt64BE(BigInt(Date.now()) * 1000n - POSTGRES_EPOCH, 25);
    message[33] = requestsReply ? 1 : 0;
    this.#server.write(new FrontendWriter(64).copyData(message).take());
  }

  #receive(bytes: Buffer, at: number, end: number): void {
    // Ignore data that arrives after `stop`. The slot's next stream, which may already be running, reads it again.
    if (this.#lifecycle.isStopped()) return;
    if (bytes[at] === 0x77) {
      this.#rows = isRow(bytes[at + 25]) ? this.#rows + 1 : 0;
      if (this.#rows >= BATCH_THRESHOLD) {
        this.#rowsOfRuns += 1;
        if (!this.#isBatching) this.#readBatch();
      }
      const position = bytes.readUInt32BE(at + 1) * 2 ** 32 + bytes.readUInt32BE(at + 5);
      return this.#handlers.message(bytes, at + 25, end, position);
    }
    if (bytes[at] !== 0x6b) return;
    this.#position = readLsn(bytes, at + 1);
    this.#handlers.keepalive(this.#position);
    if (bytes[at + 17] === 1 || this.#needsNewQuietLimit()) this.sendStatus();
  }

  #needsNewQuietLimit(): boolean {
    return !this.#lifecycle.isStopped() && this.#quietUntil !== undefined && this.#position > this.#quietUntil;
  }
}
