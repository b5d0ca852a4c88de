import { PgError } from '../../runtime/errors.ts';
import { ZERO_LSN, type Gid, type Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { BacklogQueries, BacklogSample } from './backlog-queries.ts';
import type { Decoder } from './decoder.ts';
import type { ExpressHandlers, ExpressReader } from './express-reader.ts';
import { LARGE_TRANSACTION } from './streamed-transactions.ts';

type Express = Pick<ExpressReader, 'start' | 'stop'>;

export interface BacklogOptions {
  readonly database: string;
  readonly slot: () => string;
  /** Returns the decoder of the live slot, or undefined while decoding is suspended. */
  readonly decoder: () => Pick<Decoder, 'large' | 'received' | 'deliver' | 'confirm'> | undefined;
  /** Whether a commit of this proxy may be waiting for a reader to reach the transaction. */
  readonly isAwaited: (gid: Gid) => boolean;
  /** Creates an express reader, without starting it. */
  readonly express: (from: Lsn, handlers: ExpressHandlers) => Express;
  readonly queries: BacklogQueries;
  readonly log: Logger;
}

/** The bytes of unread WAL from which an express reader may start, and below which the decoder has caught up. */
const FAR_BEHIND = 4 * 1024 * 1024;
const CAUGHT_UP = 1024 * 1024;
/** After this many bytes of WAL, it is worth advancing the slot's restart_lsn ahead of PostgreSQL's schedule. */
const WORTH_ADVANCING = 32n * 1024n * 1024n;

const DISK_FULL = '53100';

/** All times are in milliseconds. */
const TIMES = {
  /** The interval between two samples, while WAL is being written or read, and otherwise. */
  poll: 50,
  idlePoll: 250,
  /** How long an express reader stays after the decoder has caught up with a transaction that is still open. */
  linger: 10_000,
  /** The pause after the failure of an express reader. */
  retry: 5000,
  /** No transaction waits for a walsender that has not advanced for this long. It may need that transaction's lock. */
  stalled: 2000,
  /** The longest delay of one piece of a replay. */
  piece: 500,
};

const sleep = (milliseconds: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, milliseconds));
const later = (a: Lsn, b: Lsn): Lsn => (a > b ? a : b);

/**
 * Watches how far a database's decoder lags behind large transactions, and runs an express reader while small
 * transactions would wait for it (docs/internals/large-transactions.md). Its decisions affect only speed, because the
 * decoder still reads every transaction.
 */
export class Backlog {
  readonly #options: BacklogOptions;
  /** The last three samples, the newest first. Empty while there is no large transaction. */
  #samples: readonly BacklogSample[] = [];
  /** The IDs of the large transactions that are being decoded or are still prepared. */
  #large = new Set<number>();
  /** For the ID of each prepared transaction, the end of the WAL in the first sample that listed it. */
  #listedAt = new Map<number, Lsn>();
  #express: Express | undefined;
  /** The lowest LSN at which the next express reader may start. */
  #from = ZERO_LSN;
  #flushed = ZERO_LSN;
  #advancedAt = 0;
  #behindAt = 0;
  #retryAt = 0;
  /** Whether an express reader has filled the disk with the current large transactions. Another would do so again. */
  #hasFilledDisk = false;
  #isWatching = false;
  readonly #lifecycle = new Lifecycle();

  constructor(options: BacklogOptions) {
    this.#options = options;
  }

  /** The bytes of WAL that the decoder has yet to read; 0 while there is no large transaction. */
  get unread(): number {
    const sample = this.#samples.at(0);
    return sample === undefined ? 0 : Math.max(0, Number(sample.flushed - sample.sent));
  }

  /** The highest LSN that is known to be flushed. */
  get flushed(): Lsn {
    return this.#flushed;
  }

  /** Samples the decoder's position until the large transactions have ended. Called as their changes arrive. */
  watch(): void {
    if (this.#isWatching) return;
    this.#isWatching = true;
    void this.#poll().finally(() => {
      this.#stopExpress();
      this.#samples = [];
      this.#isWatching = false;
    });
  }

  stop(): void {
    this.#lifecycle.stop();
    this.#stopExpress();
  }

  /**
   * Resolves when a backend should send PREPARE TRANSACTION, and never rejects. The express reader's walsender would
   * send all rows of a large transaction at its PREPARE, so such a transaction waits until the decoder has caught up.
   */
  async beforePrepare(pid: number): Promise<void> {
    if (!this.#hasExpress() || !(await this.#runsLarge(pid))) return;
    const [began, written] = [performance.now(), this.#flushed];
    const mustWait = (): boolean => this.#hasExpress() && this.#isCatchingUp();
    while (mustWait() && this.#samples[0].sent < written) await sleep(TIMES.poll);
    // The remaining WAL belongs to other large transactions, which may never pause. Wait at most as long again.
    const limit = 2 * performance.now() - began;
    while (mustWait() && performance.now() < limit) await sleep(TIMES.poll);
    if (this.#large.size <= 1) this.#stopExpress();
  }

  /**
   * Resolves when a replay should take its next piece. PostgreSQL 15 sends replayed rows to the decoder too, and a
   * replay writes them faster than they are decoded.
   */
  async beforePiece(): Promise<void> {
    if (this.#options.decoder()?.large.some(({ hasOrigin }) => hasOrigin) !== true) return;
    const limit = performance.now() + TIMES.piece;
    while (this.#isCatchingUp() && performance.now() < limit) await sleep(TIMES.poll / 5);
  }

  #hasExpress(): boolean {
    return this.#express !== undefined;
  }

  #isCatchingUp(): boolean {
    return this.unread > CAUGHT_UP && performance.now() - this.#advancedAt < TIMES.stalled;
  }

  async #runsLarge(pid: number): Promise<boolean> {
    try {
      const found = await this.#options.queries.transactionOf(pid);
      // The spill files reveal a large transaction that the decoder has not reached yet.
      return found !== undefined && (this.#large.has(found.xid) || found.spilled >= LARGE_TRANSACTION);
    } catch (error) {
      this.#warn(error, 'could not determine the size of a transaction');
      return false;
    }
  }

  async #poll(): Promise<void> {
    const { queries, slot, decoder } = this.#options;
    const first = decoder()?.received ?? ZERO_LSN;
    for (;;) {
      const sample = await queries.sample(slot()).catch((error: unknown) => {
        this.#warn(error, 'could not query the backlog of the decoder');
      });
      if (sample === undefined || this.#lifecycle.isStopped()) {
        await sleep(TIMES.idlePoll);
        return;
      }
      const isIdle = sample.sent === this.#flushed && sample.flushed === this.#flushed;
      this.#record(sample);
      if (this.#large.size === 0 && this.unread <= CAUGHT_UP) {
        this.#hasFilledDisk = false;
        if (sample.canLogSnapshot && sample.sent - first >= WORTH_ADVANCING) void this.#advanceRestartLsn();
        return;
      }
      this.#steerExpress();
      await sleep(isIdle ? TIMES.idlePoll : TIMES.poll);
    }
  }

  #record(sample: BacklogSample): void {
    const hasAdvanced = sample.sent !== this.#samples.at(0)?.sent;
    this.#samples = [sample, ...this.#samples.slice(0, 2)];
    this.#flushed = sample.flushed;
    if (hasAdvanced || this.unread === 0) this.#advancedAt = performance.now();
    if (this.unread > CAUGHT_UP) this.#behindAt = performance.now();
    this.#listedAt = new Map(sample.prepared.map(({ xid }) => [xid, this.#listedAt.get(xid) ?? sample.flushed]));
    const prepared = sample.prepared.filter(({ xid }) => this.#large.has(xid));
    this.#large = new Set([...prepared, ...(this.#options.decoder()?.large ?? [])].map(({ xid }) => xid));
  }

  /** Starts an express reader if a small transaction waits for the decoder, and stops one that is no longer needed. */
  #steerExpress(): void {
    const decoder = this.#options.decoder();
    const now = performance.now();
    if (decoder === undefined) return;
    if (this.unread <= CAUGHT_UP && (decoder.large.length === 0 || now - this.#behindAt > TIMES.linger))
      return this.#stopExpress();
    if (this.#samples.length < 3) return;
    const [{ prepared, sent }, previous, oldest] = this.#samples;
    const unread = prepared.filter(({ xid }) => sent < (this.#listedAt.get(xid) ?? sent));
    const waiting = unread.filter(({ xid, gid }) => !this.#large.has(xid) && this.#options.isAwaited(gid));
    // Let the next reader start after the PREPARE of a large transaction. Use the oldest sample, because PostgreSQL
    // lists a transaction as prepared only some time after it has flushed the record.
    if (waiting.length === 0 && oldest.prepared.some(({ xid }) => this.#large.has(xid)))
      this.#from = later(this.#from, oldest.flushed);
    if (this.#hasExpress() || this.unread < FAR_BEHIND || now < this.#retryAt || this.#hasFilledDisk) return;
    if (waiting.some(({ xid }) => previous.prepared.some((one) => one.xid === xid)))
      this.#startExpress(later(this.#from, decoder.received));
  }

  #startExpress(from: Lsn): void {
    const { express, decoder, database, log } = this.#options;
    log.info({ database, unread: this.unread }, 'starting an express reader, so that commits pass a large transaction');
    this.#express = express(from, {
      prepared: (transaction) => decoder()?.deliver(transaction),
      skipped: (xid) => this.#large.add(xid),
      overrun: (end) => {
        this.#express = undefined;
        // PostgreSQL sends a transaction that was prepared before `from` at its COMMIT PREPARED, whose LSN is unknown.
        this.#from = later(this.#from, end > from ? end : this.#flushed);
      },
      failed: (error) => {
        this.#express = undefined;
        this.#retryAt = performance.now() + TIMES.retry;
        this.#hasFilledDisk = error instanceof PgError && error.sqlstate === DISK_FULL;
        this.#warn(error, 'commits wait behind a large transaction because the express reader failed');
      },
    });
    this.#express.start();
  }

  #stopExpress(): void {
    this.#express?.stop();
    this.#express = undefined;
  }

  /**
   * Moves the slot's restart_lsn past the finished large transactions, so that the next express reader does not reread
   * them. That takes up to three records of running transactions, which PostgreSQL itself writes every 15 seconds.
   */
  async #advanceRestartLsn(): Promise<void> {
    const { decoder, queries } = this.#options;
    try {
      decoder()?.confirm();
      for (let round = 0; round < 3 && !this.#lifecycle.isStopped(); round++) {
        await queries.logSnapshot();
        await sleep(TIMES.idlePoll);
        decoder()?.confirm();
      }
    } catch (error) {
      this.#warn(error, 'could not advance the live slot after a large transaction');
    }
  }

  #warn(error: unknown, message: string): void {
    if (!this.#lifecycle.isStopped()) this.#options.log.warn({ err: error, database: this.#options.database }, message);
  }
}
