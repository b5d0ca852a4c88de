import type { Gid } from '../../runtime/ids.ts';
import { PgError } from '../../runtime/errors.ts';
import type { CommitHelper } from '../commit/commit-connection.ts';
import type { Members } from '../commit/commit-statements.ts';
import { ControlClient } from '../../postgres/control-client.ts';
import { dropTemporaryLeftovers, hasDependents } from '../databases/temporary-leftovers.ts';
import { ApplySession, type ApplyResult, type ApplySessionOptions } from './apply-session.ts';
import type { RecordSource } from './pieces.ts';
import { StandInSessions } from './stand-in-sessions.ts';
import type { StandIns } from './stand-ins.ts';

export interface ApplyPoolOptions extends ApplySessionOptions {
  readonly standIns: Pick<StandIns, 'take' | 'forget'>;
  /** How many more connections stand-ins may open. */
  readonly roomForStandIns: () => Promise<number>;
  /** Sessions at most; the n-th uses the origin `originPrefix` + n. */
  readonly sessions: number;
  /** Sessions that are there from the beginning, if not all; more come when they are at work. */
  readonly atFirst?: number;
  readonly originPrefix: string;
  /** Cancels the statement that this backend runs; resolves once the signal was sent. */
  readonly cancelBackend: (pid: number) => Promise<void>;
  readonly applied: (gid: Gid, result: ApplyResult) => void;
  /** One more session could not be had; it is tried again. */
  readonly notGrown: (error: Error) => void;
  readonly closed: (error: PgError) => void;
}

interface Queued {
  readonly gid: Gid;
  readonly source: RecordSource;
}

interface Running {
  readonly gid: Gid;
  readonly since: number;
  /** Resolves when the session is done with it. */
  finished?: Promise<ApplyResult>;
  done: boolean;
  /** True until the transaction's stand-in has taken the session's place. */
  isTakingOver: boolean;
  isCancelled: boolean;
  /** False if it continues a stand-in, whose locks it must keep, or if later commits wait for it. */
  readonly mayBePostponed: boolean;
  /** When it was last found waiting for a lock that may be held for long. */
  waitedAt: number;
  /** True if it is being cancelled only to free its session. */
  isPostponed: boolean;
  /** Cancellations under way: the session must not get other work before they have landed. */
  cancelling: Promise<void> | undefined;
}

/** Milliseconds until a cancellation is sent again; doubled every time. */
const FIRST_PAUSE = 5;
const LAST_PAUSE = 1000;
/** Milliseconds after a session could not be had. */
const RETRY = 5000;
/** Milliseconds between two postponed replays that are tried again while others still wait. */
const RESUME = 50;
/** Milliseconds for which a replay counts as waiting after it was found so. */
const STILL_WAITING = 1000;

/** Replays transactions in parallel, in the order in which they became ready, on as many sessions as there are. */
export class ApplyPool {
  readonly standInSessions: StandInSessions;
  readonly #options: ApplyPoolOptions;
  #sessions: ApplySession[] = [];
  readonly #running = new Map<ApplySession, Running>();
  /** Those that commit for the committer meanwhile. */
  readonly #lent = new Set<ApplySession>();
  /** Includes the stand-ins and the spare sessions, which change places with those that replay. */
  readonly #connected = new Set<ApplySession>();
  #queue: Queued[] = [];
  /** Replays that waited for a lock, and have left their sessions to others. */
  readonly #postponed: Queued[] = [];
  #resuming: NodeJS.Timeout | undefined;
  #stopping = false;
  #idle: (() => void)[] = [];
  /** See ApplySession.schemaChanged. */
  #changePending = false;
  #growing = false;
  #ended = false;

  private constructor(options: ApplyPoolOptions) {
    this.#options = options;
    this.standInSessions = new StandInSessions(() => this.#connectStandIn(), options.roomForStandIns);
  }

  static async connect(options: ApplyPoolOptions): Promise<ApplyPool> {
    const pool = new ApplyPool(options);
    const sessions = Array.from({ length: Math.min(options.atFirst ?? Infinity, options.sessions) }, (_, i) =>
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

  /** The replay waits for a lock that may be held for long. To be called repeatedly. */
  noteWaiting(gid: Gid): void {
    for (const running of this.#running.values()) if (running.gid === gid) running.waitedAt = performance.now();
    this.#next();
  }

  get busy(): number {
    return this.#running.size;
  }

  /** Replays that have been running since before `before` (monotonic milliseconds), by the backend that runs them. */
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

  apply(gid: Gid, source: RecordSource): void {
    this.#queue.push({ gid, source });
    this.#next();
  }

  /** Ends the replay, if it's not finished already; `applied` is called in any case. */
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
   * A backend that is between two statements, or has not begun, ignores a cancellation: it is sent until it took
   * effect.
   */
  async #cancelBackend(pid: number, running: Running): Promise<void> {
    for (let pause = FIRST_PAUSE; !running.done; pause = Math.min(pause * 2, LAST_PAUSE)) {
      await this.#options.cancelBackend(pid).catch(() => undefined);
      let timer: NodeJS.Timeout | undefined;
      const later = new Promise((resolve) => (timer = setTimeout(resolve, pause)));
      await Promise.race([running.finished, later]);
      clearTimeout(timer);
    }
  }

  /** See ApplySession.schemaChanged. */
  schemaChanged(pending = false): void {
    this.#changePending = pending;
    for (const session of this.#connected) session.schemaChanged(pending);
  }

  /** Gives up what waits, and waits until nothing is being replayed. */
  async quiesce(): Promise<void> {
    this.#stopping = true;
    for (const { gid } of [...this.#queue.splice(0), ...this.#postponed.splice(0)])
      this.#options.applied(gid, cancelledResult());
    if (this.#running.size > 0) await new Promise<void>((resolve) => this.#idle.push(resolve));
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
    this.#makeRoom();
  }

  /** If every session waits for a lock, the replay that began last leaves its session to those in the queue. */
  #makeRoom(): void {
    for (const running of this.#running.values()) if (!isWaiting(running) || running.isPostponed) return;
    const last = [...this.#running].findLast(([, { mayBePostponed }]) => mayBePostponed);
    if (last === undefined) return;
    last[1].isPostponed = true;
    this.#interrupt(...last);
  }

  /** Postponed replays take turns, because each may wait for another lock. */
  #resumeLater(): void {
    if (this.#postponed.length === 0 || this.#ended) return;
    this.#resuming ??= setTimeout(() => {
      this.#resuming = undefined;
      if (!this.hasWaiting || this.#queue.length === 0)
        this.#queue.push(...this.#postponed.splice(0, this.hasWaiting ? 1 : this.#sessions.length));
      this.#next();
      this.#resumeLater();
    }, RESUME).unref();
  }

  /** The sessions that have nothing to do, for the committer. */
  helpers(): CommitHelper[] {
    const idle = this.#sessions.filter((session) => !this.#running.has(session) && !this.#lent.has(session));
    return idle.map((session) => (members) => this.#lend(session, members));
  }

  async #lend(session: ApplySession, members: Members): Promise<void> {
    this.#lent.add(session);
    try {
      await session.commitMembers(members);
    } finally {
      this.#lent.delete(session);
      this.#next();
    }
  }

  /** One more session, for what waits. Where PostgreSQL has no room for it, it goes on with those that are there. */
  async #grow(): Promise<void> {
    if (this.#growing || this.#sessions.length >= this.#options.sessions) return;
    this.#growing = true;
    const { originPrefix } = this.#options;
    let session: ApplySession;
    try {
      session = await ApplySession.connect(this.#options, `${originPrefix}${this.#sessions.length}`);
    } catch (error) {
      this.#options.notGrown(error as Error);
      setTimeout(() => (this.#growing = false), RETRY).unref();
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

  /** Returns the session that replays the transaction: its stand-in, in the place of the idle one, if possible. */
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
      // Neither may have the origin now, and without one a session must not replay.
      standIn.end();
      idle.end();
      this.#options.closed(error as PgError);
      return idle;
    }
    this.#sessions[this.#sessions.indexOf(idle)] = standIn;
    this.#running.set(standIn, this.#running.get(idle)!).delete(idle);
    this.standInSessions.keep(idle);
    return standIn;
  }

  async #run(idle: ApplySession, { gid, source }: Queued): Promise<void> {
    const standIn = this.#options.standIns.take(gid);
    const running: Running = {
      gid,
      since: performance.now(),
      done: false,
      isTakingOver: standIn !== undefined,
      isCancelled: false,
      mayBePostponed: standIn === undefined && source.isDecided !== true,
      waitedAt: -Infinity,
      isPostponed: false,
      cancelling: undefined,
    };
    this.#running.set(idle, running);
    const session = standIn === undefined ? idle : await this.#takeOver(idle, standIn);
    running.isTakingOver = false;
    running.finished = session.apply(gid, source);
    if (running.isCancelled) this.cancel(gid);
    let result = await running.finished;
    running.done = true;
    await running.cancelling;
    if (result.type === 'failed' && source.isDecided === true && hasDependents(result.error))
      result = { type: 'failed', error: await this.#makeWay(result.error) };
    this.#running.delete(session);
    if (running.isPostponed && result.type === 'failed' && !running.isCancelled && !this.#stopping) {
      this.#postponed.push({ gid, source });
      this.#resumeLater();
    } else this.#options.applied(gid, result);
    if (this.#running.size === 0) for (const resolve of this.#idle.splice(0)) resolve();
    this.#next();
  }

  /** For the next try of a transaction that has to be committed. Answers why this one has failed. */
  async #makeWay(failure: PgError): Promise<PgError> {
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
    for (const session of this.#connected) session.end();
  }
}

const isWaiting = ({ waitedAt }: Running): boolean => performance.now() - waitedAt < STILL_WAITING;

export function cancelledResult(): ApplyResult {
  return { type: 'failed', error: new PgError('57014', 'replay was cancelled') };
}
