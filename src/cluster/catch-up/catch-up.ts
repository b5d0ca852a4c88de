import { isChecksumFailure } from '../../commit/checksum.ts';
import type { DecidedCommit } from '../../commit/core/commit-queue.ts';
import type { Holder } from '../../commit/core/participant.ts';
import type { ErrorReport } from '../../commit/core/types.ts';
import type { RecordSource } from '../../replication/apply/pieces.ts';
import { CHECK_VIOLATION } from '../../replication/apply/rows/waived-checks.ts';
import type { HistoryPiece } from '../../replication/history/history-server.ts';
import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { DroppedDatabase, NoDonor, type HistoryClient } from './history-client.ts';
import { CatchUpProblems, type LostHistory } from './catch-up-problems.ts';
import { StallTimer, type Stall, type StallCause } from './catch-up-stall.ts';

/** Stores fetched transactions until they are committed; see replication/decode/spool.ts. */
interface CatchUpSpool {
  begin(key: Gid): void;
  append(key: Gid, bytes: Buffer): boolean;
  complete(key: Gid): Buffer | undefined;
  settled(key: Gid): Promise<void>;
  read(key: Gid, offset: number, limit: number): Promise<{ bytes: Uint8Array; last: boolean }>;
  release(key: Gid): void;
}

export interface CatchUpOptions {
  /** Returns the keys that identify this node's databases in the decision log. */
  readonly databases: () => readonly string[];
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
  readonly log: Logger;
  /** Returns the log index up to which the local PostgreSQL has committed. */
  readonly committed: () => LogIndex;
  readonly apply: (gid: Gid, database: string, source: RecordSource) => void;
  /**
   * Whether the database's transactions must be replayed one at a time, in log order. That is necessary while a job is
   * unfinished: the job waits for all prepared transactions, but a transaction that was replayed early may be unable to
   * commit until the job has ended. The two would deadlock.
   */
  readonly inOrder: (database: string) => boolean;
  readonly caughtUp: (gid: Gid, index: LogIndex, database: string) => void;
  readonly gapFilled: (from: LogIndex, to: LogIndex, entries: readonly DecidedCommit[]) => void;
  /**
   * Called with true when the donors have discarded history that this node needs, and with false when that problem
   * ends.
   */
  readonly onHistoryLost: (isLost: boolean) => void;
}

interface Available {
  readonly key: Gid;
  readonly gid: string;
  readonly data: Uint8Array | undefined;
}

interface Wanted {
  readonly gid: Gid;
  /** The transactions of the group, if `gid` names a group. */
  readonly members: readonly Gid[] | undefined;
  readonly database: string;
  /**
   * Set after the replay has violated a CHECK constraint. If it is a domain's constraint, the retry has to disable it.
   * That could deadlock with an earlier transaction's replay, so the retry waits until all earlier log entries are
   * committed.
   */
  mustBeNext?: true;
  /** The number of failed replays, and the last error. */
  failed?: { readonly times: number; readonly error: ErrorReport };
  /** The lock for which the replay was last found waiting, and the monotonic time of that check. */
  blocked?: { readonly at: number; readonly cause: StallCause };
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
const ANSWER_SIZE = 1024 * 1024;
/** Reading pauses when more than this many fetched transactions wait to be committed. */
const READ_AHEAD = 1000;
/** Milliseconds between checks whether a postponed replay can start. */
const IN_ORDER_DELAY = 3;
/** Milliseconds before a failed read or replay is retried. */
const RETRY_DELAY = 500;
/** If a history has not been read for this many milliseconds, the next read restarts at this node's committed index. */
const STALE_AFTER = 10_000;

/** Milliseconds for which a replay counts as blocked after a report. Reports are repeated several times a second. */
const STILL_BLOCKED = 5000;

/** The number of failed replays of one transaction from which the status reports them. */
const REPORTED_FAILURES = 5;

/** The SQLSTATE with which a replay fails if it cannot read the spool. */
const IO_ERROR = '58030';

/**
 * Applies the transactions that the cluster committed without this node. It reads a donor's history, and replays each
 * transaction when the core requests it, which is as soon as the transaction's dependencies are committed. Independent
 * transactions are therefore replayed in parallel, while the commits still run in log order.
 *
 * The core requests a transaction again if it had to roll it back for an earlier one (commit/core/participant.ts), so
 * the changes are kept until the commit.
 */
export class CatchUp {
  readonly #options: CatchUpOptions;
  readonly #wanted = new Map<LogIndex, Wanted>();
  readonly #available = new Map<LogIndex, Available>();
  readonly #applying = new Map<Gid, LogIndex>();
  readonly #cursors = new Map<string, Cursor>();
  /** The databases whose history has to be read again, because the spool has a damaged transaction. */
  readonly #damaged = new Set<string>();
  readonly #running = new Set<string>();
  readonly #stallTimer = new StallTimer();
  readonly #lifecycle = new Lifecycle();
  /** The next attempt for the transactions that wait for their predecessors to commit. */
  readonly #postponed = this.#lifecycle.timer(() => {
    for (const index of this.#wanted.keys()) this.#tryApply(index);
  });
  readonly #nextSweep = this.#lifecycle.timer(() => this.#sweep(), { ref: false });
  #bytesRead = 0;
  readonly #problems: CatchUpProblems;

  constructor(options: CatchUpOptions) {
    this.#options = options;
    this.#problems = new CatchUpProblems(() => performance.now(), options.onHistoryLost);
  }

  /** The reason why no donor can supply the history, if the catch-up is stalled. */
  get problem(): string | undefined {
    return this.#problems.problem;
  }

  /** Set while catch-up is stalled because donors have discarded history that this node needs. */
  get lostHistory(): LostHistory | undefined {
    return this.#problems.lostHistory;
  }

  /** The error of a transaction whose replay keeps failing. */
  get replayFailure(): { index: LogIndex; code: string; message: string } | undefined {
    for (const [index, { failed }] of this.#wanted)
      if (failed !== undefined && failed.times >= REPORTED_FAILURES)
        return { index, code: failed.error.sqlstate, message: failed.error.message };
    return undefined;
  }

  /**
   * Returns the stall, if catch-up makes no progress. Call it periodically. `isReturning` is true while this node is
   * behind the log and not a member; a member is behind only while it lacks a transaction.
   */
  sampleStall(isReturning: boolean): Stall | undefined {
    const committed = this.#options.committed();
    const ageMs = this.#stallTimer.sample(performance.now(), committed, isReturning || this.#wanted.size > 0);
    return ageMs === undefined ? undefined : { index: this.#next, ageMs, cause: this.#stallCause() };
  }

  /** The first log entry that is not committed here. */
  get #next(): LogIndex {
    return (this.#options.committed() + 1) as LogIndex;
  }

  #stallCause(): StallCause {
    const { problem } = this;
    const wanted = this.#wanted.get(this.#next);
    if (wanted === undefined) return problem === undefined ? { type: 'unknown' } : { type: 'donor', problem };
    if (!this.#available.has(this.#next)) return { type: 'donor', problem };
    const { blocked } = wanted;
    return blocked !== undefined && performance.now() - blocked.at < STILL_BLOCKED ? blocked.cause : { type: 'replay' };
  }

  /** Called repeatedly while any replay waits for a lock. */
  onBlocked(gid: Gid, holder: Holder, table: string | undefined): void {
    const wanted = this.#wanted.get(this.#next);
    if (wanted?.gid === gid) wanted.blocked = { at: performance.now(), cause: { type: 'lock', holder, table } };
  }

  /** Called repeatedly while any long replay makes progress. */
  onProgress(gid: Gid): void {
    if (this.#applying.get(gid) === this.#next && this.#stallCause().type === 'replay') this.#stallTimer.progressed();
  }

  /** Whether a donor has sent all changes of this transaction. */
  hasFetched(gid: Gid): boolean {
    for (const available of this.#available.values()) if (available.gid === gid) return true;
    return false;
  }

  /** Bytes of changes read from donors since the program started. */
  get bytesRead(): number {
    return this.#bytesRead;
  }

  /**
   * Requests the replay of a decided transaction that is not prepared on this node. Its dependencies must already be
   * committed here.
   */
  need({ index, gid, members, database }: Pick<DecidedCommit, 'index' | 'gid' | 'members' | 'database'>): void {
    this.#wanted.set(index, { gid, members, database });
    this.#tryApply(index);
    this.#read(database);
  }

  /**
   * Skips the database's missed transactions up to log index `upTo`. An empty transaction is replayed in place of each,
   * so that this node's committed index still advances.
   */
  #skip(database: string, upTo: LogIndex): void {
    for (const [index, wanted] of this.#wanted) {
      if (wanted.database !== database || index > upTo || this.#available.has(index)) continue;
      this.#available.set(index, { key: keyOf(database, index), gid: wanted.gid, data: NOTHING });
      this.#tryApply(index);
    }
  }

  /** Cancels a request that was made with `need`. */
  drop(gid: Gid): void {
    for (const [index, wanted] of this.#wanted) if (wanted.gid === gid) this.#wanted.delete(index);
  }

  /** Handles the result of a replay. Returns false if the replay was not part of the catch-up. */
  onApplied(gid: Gid, error: ErrorReport | undefined): boolean {
    const index = this.#applying.get(gid);
    if (index === undefined) return false;
    this.#applying.delete(gid);
    const wanted = this.#wanted.get(index);
    if (wanted?.gid !== gid) return true;
    if (error !== undefined) wanted.failed = { times: (wanted.failed?.times ?? 0) + 1, error };
    if (error === undefined) {
      this.#wanted.delete(index);
      this.#nextSweep.start(RETRY_DELAY);
      this.#options.caughtUp(gid, index, wanted.database);
    } else if (isChecksumFailure(error) || error.sqlstate === IO_ERROR) {
      this.#options.log.warn({ gid, index, error }, 'reading a committed transaction again, from the next donor');
      this.#release(index);
      this.#damaged.add(wanted.database);
    } else if (error.sqlstate === CHECK_VIOLATION && wanted.mustBeNext === undefined) {
      wanted.mustBeNext = true;
      this.#postponed.start(IN_ORDER_DELAY);
    } else {
      // Retry, because deadlocks and lock conflicts are transient. A permanent error is logged at every attempt.
      this.#options.log.warn({ gid, index, error }, 'could not replay a committed transaction; retrying');
      this.#lifecycle.after(error.sqlstate === '40P01' ? 0 : RETRY_DELAY, () => this.#tryApply(index));
    }
    return true;
  }

  #tryApply(index: LogIndex): void {
    const wanted = this.#wanted.get(index);
    const available = this.#available.get(index);
    if (
      this.#lifecycle.isStopped() ||
      wanted === undefined ||
      available === undefined ||
      this.#applying.has(wanted.gid)
    )
      return;
    if (available.gid !== wanted.gid) {
      this.#options.log.fatal(
        { index, log: wanted.gid, donor: available.gid },
        'the donor committed another transaction under this index',
      );
      return;
    }
    const isNext = this.#options.committed() >= index - 1;
    if (!isNext && (wanted.mustBeNext === true || this.#options.inOrder(wanted.database)))
      return this.#postponed.start(IN_ORDER_DELAY);
    this.#applying.set(wanted.gid, index);
    const { spool } = this.#options;
    const { key, data } = available;
    const { members } = wanted;
    const source: RecordSource =
      data === undefined
        ? { type: 'remote', members, read: (offset, limit) => spool.read(key, offset, limit) }
        : { type: 'inline', members, data };
    this.#options.apply(wanted.gid, wanted.database, { ...source, isDecided: true, isNext });
  }

  #release(index: LogIndex): void {
    const available = this.#available.get(index);
    if (available === undefined) return;
    this.#available.delete(index);
    this.#options.spool.release(available.key);
  }

  #isWanted(database: string): boolean {
    for (const wanted of this.#wanted.values()) if (wanted.database === database) return true;
    return false;
  }

  /** Whether a requested transaction of this database has not been read yet. */
  #isMissing(database: string): boolean {
    for (const [index, wanted] of this.#wanted)
      if (wanted.database === database && !this.#available.has(index)) return true;
    return false;
  }

  /** Reads the database's history for as long as any of its transactions is requested. */
  #read(database: string): void {
    if (this.#running.has(database) || this.#lifecycle.isStopped()) return;
    this.#running.add(database);
    void this.#readLoop(database)
      .catch(async (error: unknown) => {
        this.#fail(database, 'could not record that transactions are skipped', { database }, error as Error);
        await this.#lifecycle.sleep(RETRY_DELAY);
      })
      .finally(() => {
        this.#running.delete(database);
        if (this.#isWanted(database)) this.#read(database);
        else this.#problems.resolved(database);
      });
  }

  async #readLoop(database: string): Promise<void> {
    const { history } = this.#options;
    const cursor = this.#cursor(database);
    const isUnlisted = await this.#options.skipIfUnlisted(database);
    while (!this.#lifecycle.isStopped() && this.#isWanted(database)) {
      this.#forgetCommitted();
      if (this.#damaged.delete(database)) {
        history.changeDonor(database);
        this.#rewind(cursor);
        await this.#lifecycle.sleep(RETRY_DELAY);
        continue;
      }
      // Pause if too many fetched transactions wait for replay. The limit counts all databases together. Do not pause
      // if a requested transaction of this database is still missing: all databases commit in a single order, so the
      // fetched transactions may be waiting for the missing transaction.
      if (this.#available.size > READ_AHEAD && !this.#isMissing(database)) {
        await this.#lifecycle.sleep(RETRY_DELAY / 10);
        continue;
      }
      if (isUnlisted) {
        this.#skip(database, Infinity as LogIndex);
        await this.#lifecycle.sleep(RETRY_DELAY / 10);
        continue;
      }
      try {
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
        this.#problems.resolved(database);
        // The donor has nothing new. Pause, or the loop would spin while the fetched transactions are replayed.
        if (pieces.length === 0) await this.#lifecycle.sleep(RETRY_DELAY / 10);
      } catch (error) {
        if (error instanceof DroppedDatabase) {
          await this.#options.markIncomplete(database);
          this.#skip(database, error.upTo);
          await this.#lifecycle.sleep(RETRY_DELAY / 10);
          continue;
        }
        this.#fail(database, 'could not read from any donor', { database, after: cursor.after }, error as Error);
        this.#rewind(cursor);
        await this.#lifecycle.sleep(RETRY_DELAY);
      }
    }
    this.#problems.resolved(database);
  }

  /** Records a failed read. Reads are retried indefinitely, so a reason is logged only when it changes. */
  #fail(needed: string, what: string, where: object, error: Error): void {
    const problem = `${what}: ${error.message}`;
    const gone = error instanceof NoDonor ? error.gone : new Set<NodeId>();
    if (this.#problems.failed(needed, problem, gone)) this.#options.log.warn(where, problem);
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
    const isNeeded = index > committed() && !this.#available.has(index);
    if (isNeeded && index === this.#next) this.#stallTimer.progressed();
    if (isNeeded) await this.#spoolPiece(key, piece, cursor);
    if (!piece.last) return;
    if (isNeeded) {
      const data = spool.complete(key);
      // Wait for the spool's writes before the transaction counts as read, so that it is read again after a disk error.
      if (data === undefined) await spool.settled(key);
      cursor.partial = undefined;
      this.#available.set(index, { key, gid: piece.gid ?? '', data });
    }
    cursor.after = Math.max(cursor.after, piece.after ?? index) as LogIndex;
    if (isNeeded) this.#tryApply(index);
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
  #sweep(): void {
    this.#forgetCommitted();
    if (this.#available.size > 0) this.#nextSweep.start(RETRY_DELAY);
  }

  #forgetCommitted(): void {
    const committed = this.#options.committed();
    for (const index of this.#available.keys()) if (index <= committed) this.#release(index);
  }

  /**
   * Asks donors which transactions were committed between two log indexes, and passes the list to `gapFilled`. This is
   * needed when that part of the decision log has been compacted away.
   */
  async fillGap(from: LogIndex, to: LogIndex): Promise<void> {
    const { history, gapFilled } = this.#options;
    while (!this.#lifecycle.isStopped()) {
      try {
        const databases = await this.#databasesSince(from);
        const found = await Promise.all(databases.map((database) => this.#headers(history, database, from, to)));
        const entries = found.flat().sort((a, b) => a.index - b.index);
        this.#problems.resolved(GAP);
        let before = from;
        gapFilled(
          from,
          to,
          entries.map((entry) => {
            const dependsOn = before;
            before = entry.index;
            return { ...entry, dependsOn };
          }),
        );
        return;
      } catch (error) {
        this.#fail(GAP, 'no donor could supply the missing log entries', { from, to }, error as Error);
        await this.#lifecycle.sleep(RETRY_DELAY);
      }
    }
  }

  /** Returns the keys of this node's databases, and of the databases created while it was away. */
  async #databasesSince(after: LogIndex): Promise<readonly string[]> {
    const own = this.#options.databases();
    const question = { database: own[0], after, limit: 1, headersOnly: true, fresh: true };
    const { databases = [] } = await this.#options.history.read(question);
    return [...new Set([...own, ...databases])];
  }

  async #headers(
    history: HistoryClient,
    database: string,
    from: LogIndex,
    to: LogIndex,
  ): Promise<Omit<DecidedCommit, 'dependsOn'>[]> {
    const entries = new Map<LogIndex, Omit<DecidedCommit, 'dependsOn'>>();
    let after = from;
    let fresh = true;
    // Poll until the donor reaches `to`. It may not have committed all entries yet, and may commit them out of log
    // order.
    while (after < to && !this.#lifecycle.isStopped()) {
      const answer = await history
        .read({ database, after, limit: ANSWER_SIZE, headersOnly: true, fresh })
        .catch((error: unknown) => {
          if (!(error instanceof DroppedDatabase)) throw error;
        });
      // The database was dropped, so its transactions are not needed.
      if (answer === undefined) return [];
      fresh = false;
      const { pieces } = answer;
      for (const { index, gid, members, time, after: passed } of pieces) {
        after = Math.max(after, passed ?? index) as LogIndex;
        if (index > to) continue;
        entries.set(index, {
          index,
          gid: (gid ?? '') as Gid,
          database,
          time: time ?? 0,
          notify: false,
          ...(members !== undefined && { members: members as readonly Gid[] }),
        });
      }
      after = answer.after ?? after;
      if (pieces.length === 0) await this.#lifecycle.sleep(RETRY_DELAY / 10);
      else if (this.problem === undefined) this.#stallTimer.progressed();
    }
    return [...entries.values()];
  }

  forgetDatabase(database: string): void {
    const partial = this.#cursors.get(database)?.partial;
    if (partial !== undefined) this.#options.spool.release(partial.key);
    this.#cursors.delete(database);
    this.#damaged.delete(database);
  }

  stop(): void {
    this.#lifecycle.stop();
    this.#forgetCommitted();
  }

  /**
   * Forgets all requests for replays, before the state of the local PostgreSQL is read again. NodeCore then requests
   * the replays that it still needs.
   */
  reset(): void {
    this.#wanted.clear();
    // It is safe to forget the replays in progress, because their results are never used. A replay that lost its
    // connection reports no result. Any other replay reports before PostgreSQL's state has been read again, and
    // NodeCore ignores all results until then.
    this.#applying.clear();
    this.#problems.clear();
  }
}

/** The key of `fillGap` in CatchUpProblems. All other keys identify databases. */
const GAP = '';

/** Returns the spool key of a fetched transaction. The key must also be valid as a file name. */
const keyOf = (database: string, index: LogIndex): Gid => `history-${encodeURIComponent(database)}-${index}` as Gid;

const NOTHING = new Uint8Array(0);
