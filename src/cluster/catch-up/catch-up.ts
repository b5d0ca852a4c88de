import { isChecksumFailure } from '../../commit/checksum.ts';
import type { DecidedCommit } from '../../commit/core/commit-queue.ts';
import type { Holder } from '../../commit/core/participant.ts';
import type { ErrorReport } from '../../commit/core/types.ts';
import type { RecordSource } from '../../replication/apply/pieces.ts';
import { CHECK_VIOLATION } from '../../replication/apply/rows/waived-checks.ts';
import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { GapFiller, type GapFillerOptions } from './gap-filler.ts';
import { NoDonor } from './history-client.ts';
import { HistoryFetcher, type CatchUpState, type HistoryFetcherOptions } from './history-fetcher.ts';
import { CatchUpProblems, type LostHistory } from './catch-up-problems.ts';
import { StallTimer, type Stall, type StallCause } from './catch-up-stall.ts';

export interface CatchUpOptions extends HistoryFetcherOptions, GapFillerOptions {
  readonly log: Logger;
  readonly apply: (gid: Gid, database: string, source: RecordSource) => void;
  /**
   * Whether the database's transactions must be replayed one at a time, in log order. That is necessary while a job is
   * unfinished: the job waits for all prepared transactions, but a transaction that was replayed early may be unable to
   * commit until the job has ended. The two would deadlock.
   */
  readonly inOrder: (database: string) => boolean;
  /** Whether this node has failed at a job, so that waiting for it may not help. */
  readonly isJobFailing?: () => boolean;
  readonly caughtUp: (gid: Gid, index: LogIndex, database: string) => void;
  /**
   * Called with true when the donors have discarded history that this node needs, and with false when that problem
   * ends.
   */
  readonly onHistoryLost: (isLost: boolean) => void;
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
  /** Set while the transaction, which ends a job, waits until this follower has done that job. */
  awaitsJob?: boolean;
  /** Set if this node has completed a phase of a job since the last replay began. */
  hasJobAdvanced?: boolean;
  /** The number of failed replays, and the last error. */
  failed?: { readonly times: number; readonly error: ErrorReport };
  /** The lock for which the replay was last found waiting, and the monotonic time of that check. */
  blocked?: { readonly at: number; readonly cause: StallCause };
}

/** Milliseconds between checks whether a postponed replay can start. */
const IN_ORDER_DELAY = 3;
/** Milliseconds before a failed replay is retried. */
const RETRY_DELAY = 500;

/** Milliseconds between replays of the end of a job that is still running. They find out whether it has failed. */
const JOB_DELAY = 10_000;

/** Milliseconds for which a replay counts as blocked after a report. Reports are repeated several times a second. */
const STILL_BLOCKED = 5000;

/** The number of failed replays of one transaction from which the status reports them. */
const REPORTED_FAILURES = 5;

/** The SQLSTATE with which a replay fails if it cannot read the spool. */
const IO_ERROR = '58030';

/** Recognizes the error of multimaster.end_job(). */
const isJobPending = ({ sqlstate, message }: ErrorReport): boolean =>
  sqlstate === '55000' && /^job \d+ is still pending/.test(message);

/**
 * Applies the transactions that the cluster committed without this node. `HistoryFetcher` gets them from a donor. Each
 * is replayed when the core requests it, which is as soon as its dependencies are committed. Independent transactions
 * are therefore replayed in parallel, while the commits still run in log order.
 *
 * The core requests a transaction again if it had to roll it back for an earlier one (commit/core/participant.ts), so
 * the changes are kept until the commit.
 */
export class CatchUp {
  readonly #options: CatchUpOptions;
  readonly #wanted = new Map<LogIndex, Wanted>();
  readonly #applying = new Map<Gid, LogIndex>();
  readonly #stallTimer = new StallTimer();
  readonly #lifecycle = new Lifecycle();
  /** The next attempt for the transactions that wait for their predecessors to commit. */
  readonly #postponed = this.#lifecycle.timer(() => {
    for (const index of this.#wanted.keys()) this.#tryApply(index);
  });
  readonly #problems: CatchUpProblems;
  readonly #fetcher: HistoryFetcher;
  readonly #gaps: GapFiller;

  constructor(options: CatchUpOptions) {
    this.#options = options;
    this.#problems = new CatchUpProblems(() => performance.now(), options.onHistoryLost);
    const state: CatchUpState = {
      lifecycle: this.#lifecycle,
      problems: this.#problems,
      stallTimer: this.#stallTimer,
      readFailed: (key, what, where, error) => this.#readFailed(key, what, where, error),
    };
    this.#fetcher = new HistoryFetcher(options, state, {
      wanted: this.#wanted,
      fetched: (index) => this.#tryApply(index),
    });
    this.#gaps = new GapFiller(options, state);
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
    if (this.#wanted.get(this.#next)?.awaitsJob === true) this.#stallTimer.progressed();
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
    if (this.#fetcher.get(this.#next) === undefined) return { type: 'donor', problem };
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
    return this.#fetcher.hasFetched(gid);
  }

  /** Bytes of changes read from donors since the program started. */
  get bytesRead(): number {
    return this.#fetcher.bytesRead;
  }

  /**
   * Requests the replay of a decided transaction that is not prepared on this node. Its dependencies must already be
   * committed here.
   */
  need({ index, gid, members, database }: Pick<DecidedCommit, 'index' | 'gid' | 'members' | 'database'>): void {
    this.#wanted.set(index, { gid, members, database });
    this.#tryApply(index);
    this.#fetcher.read(database);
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
    if (this.#awaitsJob(index, wanted, error)) return true;
    if (error !== undefined) wanted.failed = { times: (wanted.failed?.times ?? 0) + 1, error };
    if (error === undefined) {
      this.#wanted.delete(index);
      this.#fetcher.sweepLater();
      this.#options.caughtUp(gid, index, wanted.database);
    } else if (isChecksumFailure(error) || error.sqlstate === IO_ERROR) {
      this.#options.log.warn({ gid, index, error }, 'reading a committed transaction again, from the next donor');
      this.#fetcher.fetchAgain(index, wanted.database);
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

  /** A follower does each job later than the members, so the job's end often arrives too early. */
  #awaitsJob(index: LogIndex, wanted: Wanted, error: ErrorReport | undefined): boolean {
    const { isFollower, isJobFailing } = this.#options;
    wanted.awaitsJob = isFollower === true && error !== undefined && isJobPending(error) && isJobFailing?.() !== true;
    if (wanted.awaitsJob)
      this.#lifecycle.after(wanted.hasJobAdvanced === true ? 0 : JOB_DELAY, () => this.#tryApply(index));
    return wanted.awaitsJob;
  }

  /** Called when this node has completed a phase of a job. */
  onJobAdvanced(): void {
    for (const [index, wanted] of this.#wanted) {
      wanted.hasJobAdvanced = true;
      if (wanted.awaitsJob === true) this.#tryApply(index);
    }
  }

  /**
   * Records that this node cannot create a database, because the donors have dropped its template and with it the
   * history that this node lacks. Without donors, the problem has ended.
   */
  setTemplateLost(database: string, donors: readonly NodeId[]): void {
    const key = `template of ${database}`;
    if (donors.length === 0) return this.#problems.resolved(key);
    const error = new NoDonor('the other nodes have dropped its template', new Set(donors));
    this.#readFailed(key, 'could not create a database', { database }, error);
  }

  #tryApply(index: LogIndex): void {
    const wanted = this.#wanted.get(index);
    const available = this.#fetcher.get(index);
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
    wanted.hasJobAdvanced = false;
    const { spool } = this.#options;
    const { key, data } = available;
    const { members } = wanted;
    const source: RecordSource =
      data === undefined
        ? { type: 'remote', members, read: (offset, limit) => spool.read(key, offset, limit) }
        : { type: 'inline', members, data };
    this.#options.apply(wanted.gid, wanted.database, { ...source, isDecided: true, isNext });
  }

  /** Records a failed read. Reads are retried indefinitely, so a reason is logged only when it changes. */
  #readFailed(key: string, what: string, where: object, error: Error): void {
    const problem = `${what}: ${error.message}`;
    const gone = error instanceof NoDonor ? error.gone : new Set<NodeId>();
    if (this.#problems.failed(key, problem, gone)) this.#options.log.warn(where, problem);
  }

  fillGap(from: LogIndex, to: LogIndex): Promise<void> {
    return this.#gaps.fill(from, to);
  }

  forgetDatabase(database: string): void {
    this.#fetcher.forgetDatabase(database);
  }

  stop(): void {
    this.#lifecycle.stop();
    this.#fetcher.forgetCommitted();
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
