import pTimeout from 'p-timeout';
import type { Gid } from '../../runtime/ids.ts';
import { PgError } from '../../runtime/errors.ts';
import type { CommitHelper } from '../commit/commit-connection.ts';
import type { GroupMembers } from '../commit/commit-statements.ts';
import { ControlClient } from '../../postgres/control-client.ts';
import { dropTemporaryLeftovers, hasDependents } from '../databases/temporary-leftovers.ts';
import type { HeadStart } from '../head-start/head-start.ts';
import {
  ApplySession,
  type Adopted,
  type ApplyResult,
  type ApplySessionOptions,
  type NextAttempt,
} from './apply-session.ts';
import type { RecordSource } from './pieces.ts';
import { StandInSessions } from './locks/stand-in-sessions.ts';
import type { StandIns } from './locks/stand-ins.ts';

export interface ApplyPoolOptions extends ApplySessionOptions {
  readonly standIns: Pick<StandIns, 'has' | 'take' | 'forget'>;
  /** How many more connections stand-ins may open. */
  readonly roomForStandIns: () => Promise<number>;
  /** The maximum number of sessions. Session n uses the replication origin `originPrefix` + n. */
  readonly sessions: number;
  /** The number of sessions to open at startup (default: all). More are opened when all are busy. */
  readonly initialSessions?: number;
  readonly originPrefix: string;
  /** Cancels the statement that this backend runs; resolves once the signal was sent. */
  readonly cancelBackend: (pid: number) => Promise<void>;
  /** Called once for a replay whose cancel request fails. The pool repeats the request. */
  readonly onCancelFailed?: (error: unknown, gid: Gid) => void;
  readonly applied: (gid: Gid, result: ApplyResult) => void;
  /** Called when an additional session could not be opened. The pool tries again later. */
  readonly onGrowthFailed: (error: Error) => void;
  readonly closed: (error: PgError) => void;
}

interface Queued {
  readonly gid: Gid;
  readonly source: RecordSource;
  readonly next?: NextAttempt;
  readonly adopted?: Adopted | undefined;
}

/** A head start that has a session. `finished` resolves when it has rolled back, or has stopped for its adoption. */
export interface HeadStartRun extends Adopted {
  readonly pid: number;
}

interface Cancellable {
  readonly gid: Gid;
  readonly finished?: Promise<unknown>;
  done: boolean;
}

interface Running {
  readonly gid: Gid;
  readonly since: number;
  /** Resolves when the session has finished the replay. */
  finished?: Promise<ApplyResult>;
  done: boolean;
  /**
   * True during `#takeOver`, which moves the replay from an idle session to the session of the transaction's stand-in.
   */
  isTakingOver: boolean;
  isCancelled: boolean;
  /**
   * Whether the replay may be cancelled to free its session, and restarted later. False in two cases:
   *
   * - The replay runs in a stand-in's transaction, whose locks must be kept.
   * - The transaction is the next to commit, so all later commits wait for it.
   */
  readonly mayBePostponed: boolean;
  /** When the replay was last seen waiting for a lock that may be held for a long time. */
  waitedAt: number;
  /** True if the replay is being cancelled only to free its session, and will be restarted later. */
  isPostponed: boolean;
  /**
   * Resolves when no cancel request is in flight. The session gets no new work before that, because a late request
   * could cancel the new work.
   */
  cancelling: Promise<void> | undefined;
}

/** Milliseconds before a cancel request is repeated. The pause doubles each time. */
const FIRST_PAUSE = 5;
const LONGEST_PAUSE = 1000;
/** Milliseconds to wait after a failed attempt to open another session. */
const GROW_RETRY_DELAY = 5000;
/** Milliseconds between restarts of postponed replays. */
const RESUME_INTERVAL = 50;
/** Milliseconds for which a replay counts as blocked after `markWaiting`. */
const STILL_WAITING = 1000;
/** Milliseconds for which replays wait for a session before a head start gives up its own. */
const SESSION_PATIENCE = 100;

/** The apply sessions of one database. Replays run in parallel, and start in the order in which they became ready. */
export class ApplyPool {
  readonly standInSessions: StandInSessions;
  readonly #options: ApplyPoolOptions;
  #sessions: ApplySession[] = [];
  readonly #running = new Map<ApplySession, Running>();
  /** The sessions that the committer is using to run COMMIT PREPARED, and those of head starts. */
  readonly #lent = new Set<ApplySession>();
  readonly #headStarts = new Map<ApplySession, HeadStartRun>();
  /** When the queue last ceased to be empty. */
  #queuedSince = 0;
  /** All open sessions: those in `#sessions`, and those that serve stand-ins or are kept as spares for them. */
  readonly #connected = new Set<ApplySession>();
  #queue: Queued[] = [];
  /** Replays that were cancelled during a lock wait to free their sessions. They are restarted later. */
  readonly #postponed: Queued[] = [];
  #resuming: NodeJS.Timeout | undefined;
  #stopping = false;
  #idle: (() => void)[] = [];
  /** True while a schema change is being committed; see ApplySession.schemaChanged. */
  #changePending = false;
  #growing = false;
  #ended = false;

  private constructor(options: ApplyPoolOptions) {
    this.#options = options;
    this.standInSessions = new StandInSessions(() => this.#connectStandIn(), options.roomForStandIns);
  }

  static async connect(options: ApplyPoolOptions): Promise<ApplyPool> {
    const pool = new ApplyPool(options);
    const sessions = Array.from({ length: Math.min(options.initialSessions ?? Infinity, options.sessions) }, (_, i) =>
      ApplySession.connect(options, `${options.originPrefix}${i}`),
    );
    try {
      pool.#sessions = await Promise.all(sessions);
    } catch (error) {
      for (const result of await Promise.allSettled(sessions)) if (result.status === 'fulfilled') result.value.end();
      throw error;
    }
    for (const session of pool.#sessions) pool.#watch(session);
    return pool;
  }

  #watch(session: ApplySession): void {
    this.#connected.add(session);
    session.onClose((error) => {
      this.#connected.delete(session);
      if (this.#sessions.includes(session)) this.#options.closed(error);
    });
  }

  async #connectStandIn(): Promise<ApplySession> {
    const session = await ApplySession.connect(this.#options);
    if (this.#ended) {
      session.end();
      throw new Error('the database is not connected');
    }
    session.schemaChanged(this.#changePending);
    this.#watch(session);
    return session;
  }

  get queued(): number {
    return this.#queue.length + this.#postponed.length;
  }

  queuedGids(): Gid[] {
    return [...this.#queue, ...this.#postponed].map(({ gid }) => gid);
  }

  get hasWaiting(): boolean {
    return [...this.#running.values()].some(isWaiting);
  }

  /**
   * Marks a replay as waiting for a lock that may be held for a long time. The mark expires, so call this repeatedly.
   */
  markWaiting(gid: Gid): void {
    for (const running of this.#running.values()) if (running.gid === gid) running.waitedAt = performance.now();
    this.#next();
  }

  /**
   * Called repeatedly while a replay waits for another transaction of the cluster. Such a wait is normally short. But
   * during catch-up, the blocker's commit may wait for an earlier log entry whose replay has no session.
   */
  markBlocked(gid: Gid): void {
    if (this.#queue.some(({ source }) => source.isDecided === true)) this.markWaiting(gid);
  }

  get busy(): number {
    return this.#running.size;
  }

  /** Returns the running replays that started no later than `before` (monotonic milliseconds), by backend PID. */
  runningSince(before: number): Map<number, Gid> {
    const pids = new Map<number, Gid>();
    for (const [session, { gid, since }] of this.#running) if (since <= before) pids.set(session.pid, gid);
    return pids;
  }

  /** The transaction that this backend replays now. */
  gidOf(pid: number): Gid | undefined {
    for (const [session, { gid }] of this.#running) if (session.pid === pid) return gid;
    return undefined;
  }

  apply(gid: Gid, source: RecordSource, headStart?: HeadStart): void {
    if (headStart !== undefined && this.#adopt(gid, source, headStart)) return;
    headStart?.abandon('yielded', 'the replay cannot continue it');
    if (this.#queue.length === 0) this.#queuedSince = performance.now();
    this.#queue.push({ gid, source });
    this.#next();
  }

  /** Continues a head start in its session, unless the replay needs another session or other options. */
  #adopt(gid: Gid, source: RecordSource, headStart: HeadStart): boolean {
    const [session, adopted] = this.#headStarts.entries().find(([, run]) => run.headStart === headStart) ?? [];
    if (session === undefined || !headStart.is('running')) return false;
    if (source.type !== 'remote' || source.isDecided === true || this.#options.standIns.has(gid)) return false;
    session.cachedTypes.beforeReplay(gid);
    if (session.cachedTypes.needsNewSession) return false;
    headStart.adopt();
    this.#headStarts.delete(session);
    this.#lent.delete(session);
    void this.#run(session, { gid, source, adopted });
    return true;
  }

  /** The head starts that may hold locks, including those that are being rolled back. */
  get headStarts(): HeadStartRun[] {
    return [...this.#headStarts.values()];
  }

  /** Whether replays have been waiting for a session for some time. */
  get lacksSessions(): boolean {
    return this.#queue.length > 0 && performance.now() - this.#queuedSince > SESSION_PATIENCE;
  }

  /** Starts a head start if a session is free. Head starts get at most half of the sessions. */
  beginHeadStart(headStart: HeadStart): void {
    if (this.#stopping || this.#changePending || this.queued > 0) return;
    if (2 * (this.#headStarts.size + 1) > this.#sessions.length) return void this.#grow();
    const session = this.#sessions.findLast(
      (one) => !this.#running.has(one) && !this.#lent.has(one) && !one.cachedTypes.needsNewSession,
    );
    if (session !== undefined) void this.#runHeadStart(session, headStart);
  }

  async #runHeadStart(session: ApplySession, headStart: HeadStart): Promise<void> {
    headStart.begin();
    const finished = session.replayEarly(headStart);
    this.#lent.add(session);
    this.#headStarts.set(session, { headStart, pid: session.pid, finished });
    await headStart.over;
    if (headStart.is('adopted')) return;
    const rollback: Cancellable = { gid: headStart.gid, done: false, finished };
    void finished.then(() => (rollback.done = true));
    await pTimeout(finished, { milliseconds: FIRST_PAUSE, message: false });
    await this.#cancelBackend(session.pid, rollback);
    this.#headStarts.delete(session);
    this.#lent.delete(session);
    headStart.rolledBack();
    this.#next();
  }

  #abandonHeadStarts(reason: string): void {
    for (const { headStart } of this.#headStarts.values()) headStart.abandon('yielded', reason);
  }

  /** Cancels a replay unless it has finished. The `applied` callback is called in either case. */
  cancel(gid: Gid): void {
    for (const queue of [this.#queue, this.#postponed]) {
      const at = queue.findIndex((waiting) => waiting.gid === gid);
      if (at < 0) continue;
      queue.splice(at, 1);
      queueMicrotask(() => this.#options.applied(gid, cancelledResult()));
      return;
    }
    for (const [session, running] of this.#running) {
      if (running.gid !== gid) continue;
      running.isCancelled = true;
      if (!running.isTakingOver) this.#interrupt(session, running);
    }
  }

  #interrupt(session: ApplySession, running: Running): void {
    session.cancel();
    running.cancelling ??= this.#cancelBackend(session.pid, running);
  }

  /**
   * Repeats the cancel request until the replay ends, because a backend ignores requests that arrive between
   * statements.
   */
  async #cancelBackend(pid: number, running: Cancellable): Promise<void> {
    let hasFailed = false;
    for (let pause = FIRST_PAUSE; !running.done; pause = Math.min(pause * 2, LONGEST_PAUSE)) {
      await this.#options.cancelBackend(pid).catch((error: unknown) => {
        if (!hasFailed) this.#options.onCancelFailed?.(error, running.gid);
        hasFailed = true;
      });
      await pTimeout(Promise.resolve(running.finished), { milliseconds: pause, message: false });
    }
  }

  /** Invalidates the cached table definitions of every session; see ApplySession.schemaChanged. */
  schemaChanged(pending = false): void {
    this.#changePending = pending;
    this.#abandonHeadStarts('the schema changes');
    for (const session of this.#connected) session.schemaChanged(pending);
  }

  /** Cancels the queued and postponed replays, and waits for the running replays to finish. */
  async quiesce(): Promise<void> {
    this.#stopping = true;
    this.#abandonHeadStarts('replays are stopped');
    for (const { gid } of [...this.#queue.splice(0), ...this.#postponed.splice(0)])
      this.#options.applied(gid, cancelledResult());
    if (this.#running.size > 0) await new Promise<void>((resolve) => this.#idle.push(resolve));
    await Promise.all(this.headStarts.map(({ finished }) => finished));
    this.#stopping = false;
  }

  #next(): void {
    if (this.#stopping) return;
    for (const session of this.#sessions) {
      if (this.#queue.length === 0) return;
      if (!this.#running.has(session) && !this.#lent.has(session)) void this.#run(session, this.#queue.shift()!);
    }
    if (this.#queue.length === 0) return;
    void this.#grow();
    this.#postponeNewest();
  }

  /** If every session waits for a lock, postpones the most recently started replay, so that a queued replay can run. */
  #postponeNewest(): void {
    for (const running of this.#running.values()) if (!isWaiting(running) || running.isPostponed) return;
    const last = [...this.#running].findLast(([, { mayBePostponed }]) => mayBePostponed);
    if (last === undefined) return;
    last[1].isPostponed = true;
    this.#interrupt(...last);
  }

  /**
   * Requeues postponed replays on a timer. As long as a running replay waits for a lock, the postponed replays take
   * turns, one at a time. They are still worth trying, because they may not need that lock.
   */
  #resumeLater(): void {
    if (this.#postponed.length === 0 || this.#ended) return;
    this.#resuming ??= setTimeout(() => {
      this.#resuming = undefined;
      if (!this.hasWaiting || this.#queue.length === 0)
        this.#queue.push(...this.#postponed.splice(0, this.hasWaiting ? 1 : this.#sessions.length));
      this.#next();
      this.#resumeLater();
    }, RESUME_INTERVAL).unref();
  }

  /** Returns a helper for each idle session, with which the committer can commit a group's transactions in parallel. */
  helpers(): CommitHelper[] {
    const idle = this.#sessions.filter((session) => !this.#running.has(session) && !this.#lent.has(session));
    return idle.map((session) => (members) => this.#lend(session, members));
  }

  async #lend(session: ApplySession, members: GroupMembers): Promise<void> {
    this.#lent.add(session);
    try {
      await session.commitMembers(members);
    } finally {
      this.#lent.delete(session);
      this.#next();
    }
  }

  /** Opens one more session for the queued replays. If that fails, the pool continues with the existing sessions. */
  async #grow(): Promise<void> {
    if (this.#growing || this.#sessions.length >= this.#options.sessions) return;
    this.#growing = true;
    const { originPrefix } = this.#options;
    let session: ApplySession;
    try {
      session = await ApplySession.connect(this.#options, `${originPrefix}${this.#sessions.length}`);
    } catch (error) {
      this.#options.onGrowthFailed(error as Error);
      setTimeout(() => (this.#growing = false), GROW_RETRY_DELAY).unref();
      return;
    }
    this.#growing = false;
    if (this.#ended) {
      session.end();
      return;
    }
    session.schemaChanged(this.#changePending);
    this.#sessions.push(session);
    this.#watch(session);
    this.#next();
  }

  /**
   * Puts the session of the transaction's stand-in into the pool, in place of `idle`, and returns it. Returns `idle` if
   * the stand-in has no usable session.
   */
  async #takeOver(idle: ApplySession, taken: Promise<ApplySession | undefined>): Promise<ApplySession> {
    const standIn = await taken;
    if (standIn === undefined) return idle;
    this.#options.standIns.forget(standIn);
    if (standIn.isClosed || !this.#connected.has(standIn)) {
      standIn.end();
      return idle;
    }
    try {
      await standIn.takeOrigin(idle);
    } catch (error) {
      // The replication origin may now belong to neither session. Close both, because a replay requires that origin.
      standIn.end();
      idle.end();
      this.#options.closed(error as PgError);
      return idle;
    }
    this.#sessions[this.#sessions.indexOf(idle)] = standIn;
    this.#running.set(standIn, this.#running.get(idle)!).delete(idle);
    // A spare session would not be replaced when its type cache becomes outdated.
    if (idle.cachedTypes.transactions.size > 0) idle.end();
    else this.standInSessions.keep(idle);
    return standIn;
  }

  /** Opens a session that can take over like a stand-in's. Returns undefined after a failure. */
  async #connectReplacement(): Promise<ApplySession | undefined> {
    try {
      return await this.#connectStandIn();
    } catch (error) {
      this.#options.onGrowthFailed(error as Error);
      return undefined;
    }
  }

  async #run(idle: ApplySession, { gid, source, next, adopted }: Queued): Promise<void> {
    for (const { cachedTypes } of this.#sessions) cachedTypes.beforeReplay(gid);
    const standIn = this.#options.standIns.take(gid);
    const successor = idle.cachedTypes.needsNewSession
      ? Promise.resolve(standIn).then((taken) => taken ?? this.#connectReplacement())
      : standIn;
    const running: Running = {
      gid,
      since: performance.now(),
      done: false,
      isTakingOver: successor !== undefined,
      isCancelled: false,
      mayBePostponed: standIn === undefined && source.isNext !== true,
      waitedAt: -Infinity,
      isPostponed: false,
      cancelling: undefined,
    };
    this.#running.set(idle, running);
    const session = successor === undefined ? idle : await this.#takeOver(idle, successor);
    running.isTakingOver = false;
    if (session.cachedTypes.isOutdated && !session.isClosed) {
      session.end();
      this.#options.closed(new PgError('08006', 'could not replace an apply session whose type cache is outdated'));
    }
    running.finished = session.apply(gid, source, next, adopted);
    if (running.isCancelled) this.cancel(gid);
    let result = await running.finished;
    running.done = true;
    await running.cancelling;
    if (result.type === 'failed' && source.isDecided === true && hasDependents(result.error))
      result = { type: 'failed', error: await this.#dropBlockingTemporaries(result.error) };
    this.#running.delete(session);
    if (result.type !== 'failed' || running.isCancelled || this.#stopping) this.#options.applied(gid, result);
    else if (result.next !== undefined) this.#queue.unshift({ gid, source, next: result.next });
    else if (running.isPostponed) {
      this.#postponed.push({ gid, source });
      this.#resumeLater();
    } else this.#options.applied(gid, result);
    if (this.#running.size === 0) for (const resolve of this.#idle.splice(0)) resolve();
    this.#next();
  }

  /**
   * Drops the temporary objects that made the replay of a decided transaction fail, so that the next try can succeed.
   * Returns the error to report for the failed try.
   */
  async #dropBlockingTemporaries(failure: PgError): Promise<PgError> {
    const control = new ControlClient(this.#options.connection);
    try {
      await control.connect();
      await dropTemporaryLeftovers(control, failure);
      return failure;
    } catch (error) {
      const hint = `Temporary objects could not be dropped: ${(error as Error).message}.`;
      return new PgError(failure.sqlstate, failure.message, { detail: failure.detail, hint });
    } finally {
      await control.end();
    }
  }

  end(): void {
    this.#stopping = this.#ended = true;
    this.#abandonHeadStarts('the database is disconnected');
    for (const session of this.#connected) session.end();
  }
}

const isWaiting = ({ waitedAt }: Running): boolean => performance.now() - waitedAt < STILL_WAITING;

export function cancelledResult(): ApplyResult {
  return { type: 'failed', error: new PgError('57014', 'replay was cancelled') };
}
