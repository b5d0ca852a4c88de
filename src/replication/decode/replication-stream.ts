import { formatLsn, ZERO_LSN, type Lsn } from '../../runtime/ids.ts';
import { PgError } from '../../runtime/errors.ts';
import { Backend } from '../../wire/codes.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { Message, readLsn } from '../pgoutput/messages.ts';

export interface StreamHandlers {
  /** One pgoutput message at `[at, end)` of `bytes`; valid only during the call. */
  message(bytes: Buffer, at: number, end: number): void;
  /** "Primary keepalive": the server has nothing to send before this position. */
  keepalive(position: Lsn): void;
  /** Up to where the slot may forget. */
  confirmed(): Lsn;
  closed(error: PgError): void;
  /**
   * Each status update asks the server how far it is: in a database that nobody writes to, it would say so every half a
   * minute only.
   */
  readonly asks?: boolean;
}

/** Microseconds between the Unix epoch and PostgreSQL's, 2000-01-01. */
const POSTGRES_EPOCH = 946_684_800_000_000n;

const CONNECTION_FAILURE = '08006';

/** So many changed rows in a run are a large transaction. */
const MANY = 64;
/** Milliseconds for which its rows gather. */
const GATHER = 0.5;
const NEVER_NOTIFIED = new Int32Array(new SharedArrayBuffer(4));

const isRow = (type: number): boolean => type === Message.insert || type === Message.update || type === Message.delete;

/** "Streaming Replication Protocol": START_REPLICATION on a logical slot, and the status updates that keep it alive. */
export class ReplicationStream {
  readonly #server: ServerConnection;
  readonly #handlers: StreamHandlers;
  /** Of the status updates; undefined until the server streams. */
  #timer: NodeJS.Timeout | undefined;
  #stopped = false;
  /** Since the last message of another kind. */
  #rows = 0;
  /** Counts the rows that had many others before them. */
  #rowsOfRuns = 0;
  #isPaused = false;
  #isGathering = false;
  #gatheredAt = 0;

  /** `server` is a walsender's connection to the slot's database. */
  constructor(server: ServerConnection, handlers: StreamHandlers) {
    this.#server = server;
    this.#handlers = handlers;
  }

  /** Resolves when the server streams. Rejects with its error, 55006 when another reader has the slot. */
  async start(
    slot: string,
    options: Readonly<Record<string, string>>,
    statusInterval: number,
    from: Lsn = ZERO_LSN,
  ): Promise<void> {
    const list = Object.entries(options).map(([name, value]) => `${name} '${value}'`);
    const command = `START_REPLICATION SLOT "${slot}" LOGICAL ${formatLsn(from)} (${list.join(', ')})`;
    await new Promise<void>((resolve, reject) => {
      this.#server.request(new FrontendWriter().query(command).take(), {
        message: (type, bytes, start, end) => {
          if (type === Backend.copyData) return this.#receive(bytes, start + 5, end);
          if (this.#timer === undefined && !this.#stopped) this.#begin(statusInterval);
          resolve();
        },
        done: (error) => {
          if (this.#timer === undefined) reject(error ?? new Error('replication ended immediately'));
          else this.#onDone(error);
        },
      });
    });
  }

  /** At once, as the end may come together with the beginning. */
  #begin(statusInterval: number): void {
    this.#timer = setInterval(() => this.#sendStatus(), statusInterval);
    this.#server.onClose((error) => {
      clearInterval(this.#timer);
      this.#handlers.closed(error);
    });
  }

  /**
   * After an error a walsender stays connected: it has let go of the slot, waits for another command, and sends nothing
   * any more.
   */
  #onDone(error: PgError | undefined): void {
    if (this.#stopped || this.#server.closed !== undefined) return;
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
    if (!this.#isGathering) this.#server.resume();
  }

  /**
   * A walsender sends each row by itself, and each would wake this process up, at the walsender's cost as well. So
   * while rows stream in the socket is not watched, but read once in a turn of the event loop, which is made to last:
   * not by a timer, as the walsender fills a Unix-domain socket in less than the millisecond that the shortest one
   * takes.
   */
  #gather(): void {
    this.#isGathering = true;
    this.#server.pause();
    setImmediate(() => {
      const left = this.#gatheredAt + GATHER - performance.now();
      if (left > 0) Atomics.wait(NEVER_NOTIFIED, 0, 0, left);
      this.#gatheredAt = performance.now();
      const rowsBefore = this.#rowsOfRuns;
      if (!this.#isPaused && !this.#stopped) this.#server.readNow();
      if (this.#rowsOfRuns > rowsBefore) return this.#gather();
      this.#isGathering = false;
      if (!this.#isPaused || this.#stopped) this.#server.resume();
    });
  }

  stop(): void {
    this.#stopped = true;
    clearInterval(this.#timer);
    if (this.#server.closed === undefined) this.#sendStatus();
    this.#server.end();
  }

  /** "Standby status update": written, flushed and applied up to the confirmed position. */
  #sendStatus(): void {
    const confirmed = this.#handlers.confirmed();
    const asks = this.#handlers.asks === true && !this.#stopped;
    if (confirmed === ZERO_LSN && !asks) return;
    const message = Buffer.allocUnsafe(34);
    message[0] = 0x72;
    for (const at of [1, 9, 17]) message.writeBigUInt64BE(confirmed, at);
    message.writeBigInt64BE(BigInt(Date.now()) * 1000n - POSTGRES_EPOCH, 25);
    message[33] = asks ? 1 : 0;
    this.#server.write(new FrontendWriter(64).copyData(message).take());
  }

  #receive(bytes: Buffer, at: number, end: number): void {
    // What still comes in is read again by the next stream of the slot, which may have begun.
    if (this.#stopped) return;
    if (bytes[at] === 0x77) {
      this.#rows = isRow(bytes[at + 25]) ? this.#rows + 1 : 0;
      if (this.#rows >= MANY) {
        this.#rowsOfRuns += 1;
        if (!this.#isGathering) this.#gather();
      }
      return this.#handlers.message(bytes, at + 25, end);
    }
    if (bytes[at] !== 0x6b) return;
    this.#handlers.keepalive(readLsn(bytes, at + 1));
    if (bytes[at + 17] === 1) this.#sendStatus();
  }
}
