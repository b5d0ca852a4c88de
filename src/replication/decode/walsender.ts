import { STREAMING_THRESHOLD } from '../../catalog/unprepared-message.ts';
import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import { asPgError, errorCode } from '../../postgres/errors.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Lsn } from '../../runtime/ids.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { Message } from '../pgoutput/messages.ts';
import { ReplicationStream, type StreamHandlers } from './replication-stream.ts';
import { CHANGE_TOO_LONG, MAX_CHANGE_BYTES } from './undecodable.ts';

export interface WalsenderOptions {
  readonly connection: ConnectionOptions;
  readonly slot: string;
  readonly publication: string;
  /** Milliseconds between reports of the confirmed position. */
  readonly statusInterval: number;
  /** Returns the end of the WAL, or undefined while transaction `xid` is in progress. */
  readonly positionAfter: (xid: number) => Promise<Lsn | undefined>;
}

/** The consumer of a walsender's messages. When `closed` is called, it must restart or stop the walsender. */
interface WalReader extends StreamHandlers {
  /** The position at which a new walsender starts. */
  received(): Lsn;
  /** Whether the reader is in the middle of receiving a transaction. Streamed transactions do not count. */
  isInTransaction(): boolean;
  /**
   * Called before a restart. The next walsender describes all relations again, and sends the transactions in progress
   * from their beginning.
   */
  restarting(): void;
  /** Called repeatedly while pgoutput's `streaming` option is off because of the undecodable transaction `xid`. */
  notStreaming(xid: number, hasEnded: boolean): void;
  restartFailed(error: PgError): void;
}

/** The milliseconds between checks of whether pgoutput's `streaming` option can be turned on again. */
const STREAMING_CHECK = 100;
/**
 * The SQLSTATEs after which starting a new walsender is retried. Until the previous walsender has exited, it still
 * holds the slot, and counts against max_wal_senders.
 */
const WALSENDER_EXITING = new Set(['55006', '53300']);
const RESTART = { attempts: 100, delay: 20 };

/** Returns the options for reading the live slot, or a copy of it. */
export function pgoutputOptions(
  { serverVersion }: ServerConnection,
  publication: string,
  isStreaming: boolean,
): Record<string, string> {
  const since16 = serverVersion >= 160_000;
  return {
    proto_version: since16 ? '4' : '3',
    publication_names: publication,
    two_phase: 'on',
    messages: 'true',
    streaming: isStreaming ? 'on' : 'off',
    // The server then omits the rows of apply sessions, which have a replication origin.
    ...(since16 && { origin: 'none' }),
  };
}

/** Starts the walsender of a live slot, and replaces it on request. */
export class Walsender {
  readonly #options: WalsenderOptions;
  readonly #reader: WalReader;
  #stream: ReplicationStream | undefined;
  /** Whether pgoutput sends large transactions while they are in progress. */
  #isStreaming = true;
  readonly #lifecycle = new Lifecycle();

  constructor(options: WalsenderOptions, reader: WalReader) {
    this.#options = options;
    this.#reader = reader;
  }

  get isStopped(): boolean {
    return this.#lifecycle.isStopped();
  }

  async start(): Promise<void> {
    const { connection, slot, publication, statusInterval } = this.#options;
    const server = await ServerConnection.connect({
      ...connection,
      replication: true,
      settings: { ...connection.settings, logical_decoding_work_mem: `${STREAMING_THRESHOLD}B` },
    });
    if (this.#lifecycle.isStopped()) {
      server.end();
      return;
    }
    const stream = new ReplicationStream(server, {
      ...this.#reader,
      message: (bytes, at, end, position) => {
        // A logical message can arrive outside any transaction, where the reader could not skip it.
        if (end - at <= MAX_CHANGE_BYTES || bytes[at] === Message.message)
          return this.#reader.message(bytes, at, end, position);
        this.#stream?.stop();
        this.#stream = undefined;
        this.#reader.closed(CHANGE_TOO_LONG);
      },
      closed: (error) => {
        this.#stream = undefined;
        this.#reader.closed(error);
      },
    });
    this.#stream = stream;
    try {
      const options = pgoutputOptions(server, publication, this.#isStreaming);
      await stream.start(slot, options, statusInterval, this.#reader.received());
    } catch (error) {
      this.#stream = undefined;
      server.destroy();
      throw error;
    }
  }

  restart(): void {
    this.#stream?.stop();
    this.#stream = undefined;
    this.#reader.restarting();
    this.#startWithRetries().catch((error: unknown) => this.#reader.restartFailed(asPgError(error)));
  }

  /**
   * Restarts the walsender with pgoutput's `streaming` option off. Once the reader has passed the end of transaction
   * `xid`, a second restart turns the option back on.
   */
  restartWithoutStreaming(xid: number): void {
    this.#isStreaming = false;
    this.#streamAfter(xid).catch((error: unknown) => this.#reader.restartFailed(asPgError(error)));
    this.restart();
  }

  sendStatus(): void {
    if (!this.#lifecycle.isStopped() && this.#stream?.hasBegun === true) this.#stream.sendStatus();
  }

  pause(): void {
    this.#stream?.pause();
  }

  resume(): void {
    this.#stream?.resume();
  }

  stop(): void {
    this.#lifecycle.stop();
    this.#stream?.stop();
  }

  async #startWithRetries(): Promise<void> {
    for (let attempt = 1; !this.#lifecycle.isStopped(); attempt++) {
      try {
        await this.start();
        return;
      } catch (error) {
        if (attempt === RESTART.attempts || !WALSENDER_EXITING.has(errorCode(error))) throw error;
      }
      await this.#lifecycle.sleep(RESTART.delay);
    }
  }

  async #streamAfter(xid: number): Promise<void> {
    let end: Lsn | undefined;
    do {
      await this.#lifecycle.sleep(STREAMING_CHECK);
      if (!this.#lifecycle.isStopped()) end ??= await this.#options.positionAfter(xid);
      if (this.#lifecycle.isStopped()) return;
      this.#reader.notStreaming(xid, end !== undefined);
    } while (end === undefined || !this.#canRestartAfter(end));
    this.#isStreaming = true;
    this.restart();
  }

  #canRestartAfter(position: Lsn): boolean {
    return this.#reader.received() >= position && !this.#reader.isInTransaction() && this.#stream?.hasBegun === true;
  }
}
