import { PgError } from '../../runtime/errors.ts';
import { ZERO_LSN, type Gid, type Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { Decoder } from './decoder.ts';
import { DecoderWatch, readSenderPosition } from './decoder-watch.ts';
import { takeOver } from '../commit/origins.ts';

export interface LiveReaderOptions {
  readonly database: string;
  /** Creates a decoder for the slot, without starting it. */
  readonly decoder: (slot: string, closed: (error: Error) => void) => Decoder;
  readonly control: ControlClient;
  /** Returns the current end of the flushed WAL. */
  readonly flushed: () => Promise<Lsn>;
  /**
   * Whether a write transaction is open in the database. Decoding is not suspended then, because the next walsender
   * would have to read that transaction again from its start.
   */
  readonly hasWriters: () => Promise<boolean>;
  /**
   * Returns the number of changed rows in the database's statistics, including catalogs; null if track_counts is off.
   */
  readonly changedRows: () => Promise<string | null>;
  /** Whether decoding may be suspended while the database is not being written to. */
  readonly maySuspend: boolean;
  /** The LSN up to which an earlier connection to this database had read the WAL. */
  readonly receivedBefore: Lsn;
  /** Called when the walsender lags but is making progress; see DecoderWatch. */
  readonly decoding: () => void;
  readonly closed: (error: Error) => void;
  readonly log: Logger;
}

const POLL_INTERVAL = 1000;
/** The milliseconds without a local write after which decoding is suspended. */
const SUSPEND_AFTER = 10_000;
/**
 * The maximum milliseconds for which decoding stays suspended before the database is checked for changes. Meanwhile the
 * slot retains unneeded WAL, and a bypass goes undetected. The actual time is a random 50 to 100 percent of this, so
 * that databases are not all checked at once.
 */
const SUSPENSION_TIME = 30_000;
/**
 * Even if a database's statistics show no changed rows, its decoding resumes after this many suspension periods
 * (SUSPENSION_TIME) in a row, or when MAX_UNREAD bytes of WAL are unread.
 */
const MAX_SUSPENSIONS = 20;
const MAX_UNREAD = 32n * 1024n * 1024n;
/** The milliseconds between attempts to start a walsender while max_wal_senders is exhausted. */
const RETRY = 200;
const TOO_MANY_CONNECTIONS = '53300';

/**
 * Runs the decoder of one database's live slot, and suspends it while the database is idle. A walsender wakes up and
 * reads the WAL for writes to any database of the server, so dozens of idle walsenders would multiply the cost of
 * each write. A suspended reader has no walsender, and checks for changes periodically.
 */
export class LiveReader {
  readonly #options: LiveReaderOptions;
  readonly #watch: DecoderWatch;
  #slot = '';
  /** The running decoder; undefined before `begin` and while suspended. */
  #decoder: Decoder | undefined;
  /** Whether decoding is in the process of being suspended or resumed. */
  #isInTransition = false;
  #received: Lsn;
  /** The end of the flushed WAL at the time of `begin`. */
  #opened: Lsn | undefined;
  /** The LSN that the decoder must reach before it may be suspended. */
  #until: Lsn = ZERO_LSN;
  #neededAt = performance.now();
  #suspendedUntil = 0;
  /** The database's count of changed rows just before the decoder was last started. */
  #changedRows: string | null = null;
  /** The number of suspension periods (SUSPENSION_TIME) that have begun since the decoder last ran. */
  #suspensions = 0;
  #isPolling = false;
  readonly #lifecycle = new Lifecycle();

  constructor(options: LiveReaderOptions) {
    this.#options = options;
    this.#received = options.receivedBefore;
    const { control, decoding, log } = options;
    this.#watch = new DecoderWatch({ position: () => readSenderPosition(control, this.#slot), decoding, log });
  }

  /** Starts decoding. Resolves when the walsender is streaming. */
  async begin(slot: string): Promise<void> {
    this.#slot = slot;
    await this.#start();
    this.#opened ??= this.#until;
    if (!this.#options.maySuspend || this.#lifecycle.isStopped() || this.#isPolling) return;
    this.#isPolling = true;
    this.#lifecycle.every(POLL_INTERVAL, () => this.#poll());
  }

  get decoder(): Decoder | undefined {
    return this.#decoder;
  }

  /** Whether a local transaction has written to the database within the last few seconds. */
  get hasRecentWrites(): boolean {
    return this.#isNeeded;
  }

  get isSuspended(): boolean {
    return this.#isPolling && this.#decoder === undefined;
  }

  /** Resumes decoding if it is suspended, because a local transaction is about to be prepared. */
  expect(): void {
    this.#neededAt = performance.now();
    this.#watch.expect();
    if (this.#isPolling) this.#wake();
  }

  /** Lets the slot advance past a transaction whose changes are no longer needed. */
  finished(gid: Gid): void {
    this.#decoder?.finished(gid);
  }

  /** The LSN up to which the WAL has been processed. All future writes come after it. */
  get received(): Lsn {
    const received = this.#decoder?.received ?? ZERO_LSN;
    return received > this.#received ? received : this.#received;
  }

  /** Whether all WAL that was written before `begin` has been processed, which includes checking it for bypasses. */
  get hasReadWal(): boolean {
    return this.#opened !== undefined && this.received >= this.#opened;
  }

  stop(): void {
    this.#lifecycle.stop();
    this.#watch.stop();
    this.#decoder?.stop();
  }

  async #start(): Promise<void> {
    const { control, flushed, decoder: create, closed } = this.#options;
    if (this.#options.maySuspend) this.#changedRows = await this.#options.changedRows();
    this.#suspensions = 0;
    this.#until = await flushed();
    await takeOver(control, async () => {
      const decoder = create(this.#slot, (error) => {
        if (this.#decoder === decoder) closed(error);
      });
      this.#decoder = decoder;
      try {
        await decoder.start();
      } catch (error) {
        this.#decoder = undefined;
        throw error;
      }
    });
    if (this.#lifecycle.isStopped()) this.#decoder?.stop();
    else this.#watch.expect();
  }

  #poll(): void {
    if (this.#decoder === undefined) {
      if (this.#isNeeded || performance.now() >= this.#suspendedUntil) this.#transition(() => this.#resumeIfNeeded());
    } else if (this.#isDone(this.#decoder)) this.#transition(() => this.#suspend());
  }

  #wake(): void {
    if (this.#decoder === undefined) this.#transition(() => this.#resume());
  }

  #transition(work: () => Promise<void>): void {
    if (this.#isInTransition) return;
    this.#isInTransition = true;
    work()
      .catch((error: unknown) => {
        if (!this.#lifecycle.isStopped()) this.#options.closed(error as Error);
      })
      .finally(() => (this.#isInTransition = false));
  }

  #isDone(decoder: Decoder): boolean {
    return decoder.isIdle && decoder.received >= this.#until && !this.#isNeeded;
  }

  get #isNeeded(): boolean {
    return performance.now() - this.#neededAt < SUSPEND_AFTER;
  }

  async #suspend(): Promise<void> {
    const decoder = this.#decoder;
    if (await this.#options.hasWriters()) return;
    // Check again, because a write may have begun during the query.
    if (decoder === undefined || decoder !== this.#decoder || !this.#isDone(decoder)) return;
    this.#received = this.received;
    this.#extendSuspension();
    this.#decoder = undefined;
    decoder.stop();
  }

  #extendSuspension(): void {
    this.#suspensions += 1;
    this.#suspendedUntil = performance.now() + SUSPENSION_TIME * (0.5 + Math.random() / 2);
  }

  /**
   * Resumes decoding, unless the database's statistics show that no row has changed. Querying the statistics is about a
   * hundred times cheaper than starting a walsender.
   */
  async #resumeIfNeeded(): Promise<void> {
    const { changedRows, flushed } = this.#options;
    const isUnchanged = this.#changedRows !== null && (await changedRows()) === this.#changedRows;
    const canWait =
      isUnchanged && this.#suspensions < MAX_SUSPENSIONS && (await flushed()) - this.received < MAX_UNREAD;
    if (canWait && !this.#isNeeded) this.#extendSuspension();
    else await this.#resume();
  }

  /** Resumes decoding. Retries while max_wal_senders is exhausted, because idle databases will soon free walsenders. */
  async #resume(): Promise<void> {
    const { log, database } = this.#options;
    for (let isWaiting = false; !this.#lifecycle.isStopped(); isWaiting = true) {
      try {
        await this.#start();
        return;
      } catch (error) {
        if (!(error instanceof PgError) || error.sqlstate !== TOO_MANY_CONNECTIONS) throw error;
        if (!isWaiting) log.warn({ err: error, database }, 'writes wait because PostgreSQL has no free walsender');
      }
      await this.#lifecycle.sleep(RETRY);
    }
  }
}
