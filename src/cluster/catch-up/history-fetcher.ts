import type { HistoryPiece } from '../../replication/history/history-server.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import type { Lifecycle, Timer } from '../../runtime/lifecycle.ts';
import type { CatchUpProblems } from './catch-up-problems.ts';
import type { StallTimer } from './catch-up-stall.ts';
import { DroppedDatabase, type HistoryClient } from './history-client.ts';

/** Stores fetched transactions until they are committed; see replication/decode/spool.ts. */
interface CatchUpSpool {
  begin(key: Gid): void;
  append(key: Gid, bytes: Buffer): boolean;
  complete(key: Gid): Buffer | undefined;
  settled(key: Gid): Promise<void>;
  read(key: Gid, offset: number, limit: number): Promise<{ bytes: Uint8Array; last: boolean }>;
  release(key: Gid): void;
}

export interface HistoryFetcherOptions {
  readonly isFollower?: boolean;
  /**
   * Resolves to true if catch-up must skip the database's log entries, because the configuration no longer lists it and
   * so no node keeps its history. In that case, the database is first marked as out of date.
   */
  readonly skipIfUnlisted: (database: string) => Promise<boolean>;
  /**
   * Records that a database is incomplete on this node. The other nodes have dropped it, so its transactions are
   * skipped until this node drops it too.
   */
  readonly markIncomplete: (database: string) => Promise<void>;
  readonly history: HistoryClient;
  readonly spool: CatchUpSpool;
  /** Returns the log index up to which the local PostgreSQL has committed. */
  readonly committed: () => LogIndex;
}

/** The state that the parts of a catch-up share. */
export interface CatchUpState {
  readonly lifecycle: Lifecycle;
  readonly problems: CatchUpProblems;
  readonly stallTimer: StallTimer;
  /** Records a failed read under its key in `problems`. `where` is for the log. */
  readonly readFailed: (key: string, what: string, where: object, error: Error) => void;
}

/** The replays for which transactions are fetched. */
interface Replays {
  readonly wanted: ReadonlyMap<LogIndex, { readonly gid: Gid; readonly database: string }>;
  /** Called when all changes of a log entry have arrived. */
  readonly fetched: (index: LogIndex) => void;
}

interface Fetched {
  readonly key: Gid;
  readonly gid: string;
  readonly data: Uint8Array | undefined;
}

/** The read position in one database's history. */
interface Cursor {
  after: LogIndex;
  /** The time of the last successful read, in monotonic milliseconds. */
  at: number;
  /** Whether the donor must send its history again from `after`, because some of what it sent may have been lost. */
  fresh: boolean;
  /** The transaction that is only partly received, and the number of its bytes received so far. */
  partial: { readonly key: Gid; length: number } | undefined;
}

/** The approximate size of one reply of a donor, in bytes. */
export const ANSWER_SIZE = 1024 * 1024;
/** Reading pauses when more than this many fetched transactions wait to be committed. */
const READ_AHEAD = 1000;
/** Milliseconds before a failed read is retried. */
export const RETRY_DELAY = 500;
/** Milliseconds for which reading pauses when there is nothing to read. */
export const POLL_INTERVAL = 50;
/** If a history has not been read for this many milliseconds, the next read restarts at this node's committed index. */
const STALE_AFTER = 10_000;
/**
 * Milliseconds for which a follower goes on reading a history that has had no commit. Opening it again takes the donor
 * a new walsender, which decodes all that the history slot retains.
 */
const FOLLOW_FOR = 60_000;

/** Reads the histories of donors into the spool, and keeps each transaction until it is committed on this node. */
export class HistoryFetcher {
  readonly #options: HistoryFetcherOptions;
  readonly #state: CatchUpState;
  readonly #replays: Replays;
  readonly #fetched = new Map<LogIndex, Fetched>();
  readonly #cursors = new Map<string, Cursor>();
  /** The databases whose history has to be read again, because the spool has a damaged transaction. */
  readonly #damaged = new Set<string>();
  readonly #running = new Set<string>();
  readonly #nextSweep: Timer;
  /** The monotonic time until which a follower reads each history without a request. */
  readonly #followedUntil = new Map<string, number>();
  #bytesRead = 0;

  constructor(options: HistoryFetcherOptions, state: CatchUpState, replays: Replays) {
    this.#options = options;
    this.#state = state;
    this.#replays = replays;
    this.#nextSweep = state.lifecycle.timer(() => this.#sweep(), { ref: false });
  }

  get(index: LogIndex): Fetched | undefined {
    return this.#fetched.get(index);
  }

  /** Whether a donor has sent all changes of this transaction. */
  hasFetched(gid: Gid): boolean {
    for (const fetched of this.#fetched.values()) if (fetched.gid === gid) return true;
    return false;
  }

  /** Bytes of changes read from donors since the program started. */
  get bytesRead(): number {
    return this.#bytesRead;
  }

  /** Discards a transaction that the spool has damaged, so that it is read again from the next donor. */
  fetchAgain(index: LogIndex, database: string): void {
    this.#release(index);
    this.#damaged.add(database);
  }

  /**
   * Skips the database's missed transactions up to log index `upTo`. An empty transaction is replayed in place of each,
   * so that this node's committed index still advances.
   */
  #skip(database: string, upTo: LogIndex): void {
    for (const [index, wanted] of this.#replays.wanted) {
      if (wanted.database !== database || index > upTo || this.#fetched.has(index)) continue;
      this.#fetched.set(index, { key: keyOf(database, index), gid: wanted.gid, data: NOTHING });
      this.#replays.fetched(index);
    }
  }

  #release(index: LogIndex): void {
    const fetched = this.#fetched.get(index);
    if (fetched === undefined) return;
    this.#fetched.delete(index);
    this.#options.spool.release(fetched.key);
  }

  #isWanted(database: string): boolean {
    for (const wanted of this.#replays.wanted.values()) if (wanted.database === database) return true;
    return false;
  }

  /** Whether a requested transaction of this database has not been read yet. */
  #isMissing(database: string): boolean {
    for (const [index, wanted] of this.#replays.wanted)
      if (wanted.database === database && !this.#fetched.has(index)) return true;
    return false;
  }

  /** Reads the database's history for as long as any of its transactions is requested, or on a follower FOLLOW_FOR. */
  read(database: string): void {
    if (this.#options.isFollower === true) this.#followedUntil.set(database, performance.now() + FOLLOW_FOR);
    if (this.#running.has(database) || this.#state.lifecycle.isStopped()) return;
    this.#running.add(database);
    void this.#readLoop(database)
      .catch(async (error: unknown) => {
        this.#state.readFailed(
          database,
          'could not record that transactions are skipped',
          { database },
          error as Error,
        );
        await this.#state.lifecycle.sleep(RETRY_DELAY);
      })
      .finally(() => {
        this.#running.delete(database);
        if (this.#isWanted(database)) this.read(database);
        else this.#state.problems.resolved(database);
      });
  }

  async #readLoop(database: string): Promise<void> {
    const { history, committed } = this.#options;
    const cursor = this.#cursor(database);
    const isUnlisted = await this.#options.skipIfUnlisted(database);
    const isFollowed = (): boolean => !isUnlisted && performance.now() < (this.#followedUntil.get(database) ?? 0);
    while (!this.#state.lifecycle.isStopped() && (isFollowed() || this.#isWanted(database))) {
      this.forgetCommitted();
      // The donors discard their history up to this node's committed index, also in a database without commits.
      if (this.#options.isFollower === true) cursor.after = Math.max(cursor.after, committed()) as LogIndex;
      if (this.#damaged.delete(database)) {
        history.changeDonor(database);
        this.#rewind(cursor);
        await this.#state.lifecycle.sleep(RETRY_DELAY);
        continue;
      }
      // Pause if too many fetched transactions wait for replay. The limit counts all databases together. Do not pause
      // if a requested transaction of this database is still missing: all databases commit in a single order, so the
      // fetched transactions may be waiting for the missing transaction.
      if (this.#fetched.size > READ_AHEAD && !this.#isMissing(database)) {
        await this.#state.lifecycle.sleep(POLL_INTERVAL);
        continue;
      }
      if (isUnlisted) {
        this.#skip(database, Infinity as LogIndex);
        await this.#state.lifecycle.sleep(POLL_INTERVAL);
        continue;
      }
      try {
        const askedAt = performance.now();
        const { pieces } = await history.read({
          database,
          after: cursor.after,
          limit: ANSWER_SIZE,
          headersOnly: false,
          fresh: cursor.fresh,
        });
        cursor.fresh = false;
        for (const piece of pieces) await this.#receivePiece(database, piece, cursor);
        cursor.at = performance.now();
        this.#state.problems.resolved(database);
        // A donor before SINCE_0_11 answers at once if it has nothing new, so the loop would spin.
        if (pieces.length === 0 && cursor.at - askedAt < POLL_INTERVAL)
          await this.#state.lifecycle.sleep(POLL_INTERVAL);
      } catch (error) {
        if (this.#followedUntil.delete(database) && !this.#isMissing(database)) {
          // Nothing is lacking, so a database that is being dropped or copied is no problem.
          this.#rewind(cursor);
          await this.#state.lifecycle.sleep(POLL_INTERVAL);
          continue;
        }
        if (error instanceof DroppedDatabase) {
          await this.#options.markIncomplete(database);
          this.#skip(database, error.upTo);
          await this.#state.lifecycle.sleep(POLL_INTERVAL);
          continue;
        }
        this.#state.readFailed(
          database,
          'could not read from any donor',
          { database, after: cursor.after },
          error as Error,
        );
        this.#rewind(cursor);
        await this.#state.lifecycle.sleep(RETRY_DELAY);
      }
    }
    this.#state.problems.resolved(database);
  }

  #cursor(database: string): Cursor {
    const now = performance.now();
    let cursor = this.#cursors.get(database);
    if (cursor === undefined) {
      cursor = { after: this.#options.committed(), at: now, fresh: true, partial: undefined };
      this.#cursors.set(database, cursor);
    } else if (now - cursor.at > STALE_AFTER) this.#rewind(cursor);
    return cursor;
  }

  #rewind(cursor: Cursor): void {
    cursor.after = this.#options.committed();
    cursor.fresh = true;
  }

  async #receivePiece(database: string, piece: HistoryPiece, cursor: Cursor): Promise<void> {
    const { spool, committed } = this.#options;
    const { index } = piece;
    this.#bytesRead += piece.bytes.byteLength;
    const key = keyOf(database, index);
    const isNeeded = index > committed() && !this.#fetched.has(index);
    if (isNeeded && index === committed() + 1) this.#state.stallTimer.progressed();
    if (isNeeded) await this.#spoolPiece(key, piece, cursor);
    if (!piece.last) return;
    if (isNeeded) {
      const data = spool.complete(key);
      // Wait for the spool's writes before the transaction counts as read, so that it is read again after a disk error.
      if (data === undefined) await spool.settled(key);
      cursor.partial = undefined;
      this.#fetched.set(index, { key, gid: piece.gid ?? '', data });
    }
    cursor.after = Math.max(cursor.after, piece.after ?? index) as LogIndex;
    if (isNeeded) this.#replays.fetched(index);
  }

  /**
   * Appends a piece to the spool. Throws if the piece does not continue the bytes received so far: whole records could
   * be missing, and no other check would detect that.
   */
  async #spoolPiece(key: Gid, { index, offset, bytes }: HistoryPiece, cursor: Cursor): Promise<void> {
    const { spool } = this.#options;
    if (offset === 0) {
      if (cursor.partial !== undefined) spool.release(cursor.partial.key);
      spool.begin(key);
      cursor.partial = { key, length: 0 };
    }
    const { partial } = cursor;
    if (partial?.key !== key || partial.length !== offset)
      throw new Error(`part of log entry ${index} is missing before byte ${offset}`);
    partial.length += bytes.byteLength;
    if (bytes.byteLength > 0 && !spool.append(key, Buffer.from(bytes))) await spool.settled(key);
  }

  /** Frees the changes of the transactions that commit after the last read of a history. */
  sweepLater(): void {
    this.#nextSweep.start(RETRY_DELAY);
  }

  #sweep(): void {
    this.forgetCommitted();
    if (this.#fetched.size > 0) this.sweepLater();
  }

  forgetCommitted(): void {
    const committed = this.#options.committed();
    for (const index of this.#fetched.keys()) if (index <= committed) this.#release(index);
  }

  forgetDatabase(database: string): void {
    const partial = this.#cursors.get(database)?.partial;
    if (partial !== undefined) this.#options.spool.release(partial.key);
    this.#cursors.delete(database);
    this.#followedUntil.delete(database);
    this.#damaged.delete(database);
  }
}

/** Returns the spool key of a fetched transaction. The key must also be valid as a file name. */
const keyOf = (database: string, index: LogIndex): Gid => `history-${encodeURIComponent(database)}-${index}` as Gid;

const NOTHING = new Uint8Array(0);
