import { performance } from 'node:perf_hooks';
import { PgError } from '../../runtime/errors.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { LOCKS_LOST } from '../../session/features/advisory-locks/session-locks.ts';
import type {
  AcquireOptions,
  ClusterLocks,
  HeldLock,
  LockSession,
  LockWait,
  UnforeseenLocks,
  UnforeseenOptions,
} from '../../ports/locks.ts';
import type { Logger } from '../../runtime/log.ts';
import type { LockAnswer, LockEffect, LockRequest } from '../core/lock-agent.ts';
import type { NodeEvent } from '../core/types.ts';
import { LockStandIn } from './lock-stand-in.ts';
import type { LockConnection } from './lock-stand-in.ts';

/** Maps the process ID of each waiting backend to those of its blockers. Blocker 0 is a prepared transaction. */
type LockWaits = ReadonlyMap<number, readonly number[]>;

export interface NodeLocksOptions {
  /** Passes an event to the node core. */
  readonly step: (event: NodeEvent) => void;
  /** Returns the time, in monotonic milliseconds, until which this node's sessions may rely on their advisory locks. */
  readonly validUntil: () => number;
  /** Returns a log index that covers every entry decided before the call. */
  readonly readIndex: () => Promise<LogIndex>;
  /** Returns the backends that wait for a lock in the local PostgreSQL, with their blockers. */
  readonly lockWaits: () => Promise<LockWaits>;
  /** Connects to a database of the local PostgreSQL. */
  readonly connect: (database: string) => Promise<LockConnection>;
  /** Returns the locks that sessions of other nodes hold, keyed by `database:key`. */
  readonly elsewhere: () => ReadonlyMap<string, { readonly exclusive: boolean }>;
  /** Returns the index of the newest log entry that changed advisory locks. */
  readonly changed: () => LogIndex;
  readonly committed: () => LogIndex;
  readonly log: Logger;
}

/** Milliseconds between the checks for statements that wait for another node's lock. The last value repeats. */
const WAIT_CHECKS = [20, 50, 100, 250];

/**
 * Connects this node's sessions to `LockAgent`, the state machine for advisory locks. This class:
 *
 * - numbers the sessions, and enforces their timeouts;
 * - fetches Raft's read index, with which the agent confirms that this node is a member and may keep its locks;
 * - reports lock waits inside PostgreSQL, which can form a deadlock together with advisory locks.
 */
export class NodeLocks implements ClusterLocks {
  readonly #options: NodeLocksOptions;
  readonly #sessions = new Map<number, Session>();
  /** For each database, the connection that holds other nodes' advisory locks in the local PostgreSQL. */
  readonly #standIns = new Map<string, LockStandIn>();
  #number = 0;
  #releasedElsewhere = 0;
  #isReporting = false;
  #checkTimer: NodeJS.Timeout | undefined;

  constructor(options: NodeLocksOptions) {
    this.#options = options;
  }

  open(database: string, lost: (error: PgError) => void): LockSession {
    const number = ++this.#number;
    const session = new Session(number, database, lost, {
      request: (request) => this.#options.step({ type: 'lock-request', request }),
      isSure: () => performance.now() < this.#options.validUntil(),
      overdue: () => void this.#reportBlockedSessions(),
      closed: () => this.#sessions.delete(number),
      committed: this.#options.committed,
      standIn: () => this.#standIn(database),
      checkWaits: () => this.#checkWaits(0),
      watchOthers: () => {
        const before = this.#releasedElsewhere;
        return () => this.#releasedElsewhere > before || this.#options.elsewhere().size > 0;
      },
    });
    this.#sessions.set(number, session);
    return session;
  }

  perform(effect: LockEffect): void {
    switch (effect.type) {
      case 'lock-answer':
        return this.#answer(effect.session, effect.answer);
      case 'locks-lost':
        this.#sessions.get(effect.session)?.lost(effect.reason);
        return;
      case 'confirm-locks':
        void this.#confirm(effect.sentAt);
    }
  }

  #answer(number: number, answer: LockAnswer): void {
    const session = this.#sessions.get(number);
    if (answer.type !== 'granted' || session?.isStandInIdle !== false) return this.#deliver(number, answer);
    void session.releaseFromStandIn().then(() => this.#deliver(number, answer));
  }

  #deliver(number: number, answer: LockAnswer): void {
    // Check the grant's expiry against the current time, because the state machine's clock is stale if the process was
    // paused. An expired grant is reported as `lock-late`. The state machine then grants the lock again, once this node
    // has confirmed that it is still a member.
    if (answer.type === 'granted' && performance.now() >= answer.until)
      this.#options.step({ type: 'lock-late', session: number });
    else this.#sessions.get(number)?.answer(answer);
  }

  /** True if the session of this backend waits for an advisory lock. */
  isWaiting(backend: number): boolean {
    return [...this.#sessions.values()].some((session) => session.waits && session.backend === backend);
  }

  /**
   * Yields the edges of the wait-for graph: from a backend to the lock that it has requested, and from a requested lock
   * to the backends that hold it in a conflicting mode.
   */
  *waits(): Iterable<readonly [waiter: number | string, holder: number | string]> {
    for (const { backend, awaited, held } of this.#sessions.values()) {
      if (awaited !== undefined) yield [backend, awaited];
      for (const conflicting of held.values()) for (const request of conflicting) yield [request, backend];
    }
  }

  /** Called for each log entry in which a session of another node releases locks. */
  onReleasedElsewhere(): void {
    this.#releasedElsewhere += 1;
  }

  /** Called when this node may have read or committed more log entries. */
  progressed(): void {
    for (const standIn of this.#standIns.values()) standIn.progressed();
  }

  forgetDatabase(database: string): void {
    this.#standIns.delete(database);
  }

  #standIn(database: string): LockStandIn {
    const known = this.#standIns.get(database);
    if (known !== undefined) return known;
    const { connect, elsewhere, changed, committed, log } = this.#options;
    const standIn = new LockStandIn({
      changed,
      committed,
      log,
      connect: () => connect(database),
      enqueue: ({ backend, key, shared }) =>
        [...this.#sessions.values()].some((one) => one.backend === backend && one.enqueue({ key, shared })),
      elsewhere: () =>
        new Map(
          [...elsewhere()].flatMap(([name, held]) => {
            // A database's name may contain a colon, but a lock's key cannot.
            const colon = name.lastIndexOf(':');
            return name.slice(0, colon) === database ? [[name.slice(colon + 1), held] as const] : [];
          }),
        ),
    });
    this.#standIns.set(database, standIn);
    return standIn;
  }

  /**
   * Polls for backends that wait in PostgreSQL for another node's advisory lock, and requests that lock for them in the
   * decision log too. Polling continues while any running statement may take locks that its text does not show.
   */
  #checkWaits(count: number): void {
    if (this.#checkTimer !== undefined) return;
    this.#checkTimer = setTimeout(
      () => {
        const checks = [...this.#standIns.values()].map((standIn) => this.#enqueueWaiters(standIn));
        void Promise.all(checks).then(() => {
          this.#checkTimer = undefined;
          // Check all sessions, including those whose statement began during this poll. They could not schedule a poll
          // themselves, because `#checkTimer` was still set.
          if ([...this.#sessions.values()].some(({ runsUnforeseen }) => runsUnforeseen)) this.#checkWaits(count + 1);
        });
      },
      WAIT_CHECKS.at(Math.min(count, WAIT_CHECKS.length - 1)),
    ).unref();
  }

  async #enqueueWaiters(standIn: LockStandIn): Promise<void> {
    try {
      await standIn.enqueueWaiters();
    } catch (error) {
      this.#options.log.warn({ err: error }, 'could not query the waits for advisory locks');
    }
  }

  async #confirm(sentAt: number): Promise<void> {
    // A failure needs no handling: the request is repeated periodically, and the locks expire if none succeeds.
    const index = await this.#options.readIndex().catch(() => undefined);
    if (index !== undefined) this.#options.step({ type: 'locks-confirmed', sentAt, index });
  }

  /**
   * For each session that waits for an advisory lock, reports which other sessions it blocks in PostgreSQL. The
   * decision log uses these edges to detect deadlocks.
   */
  async #reportBlockedSessions(): Promise<void> {
    if (this.#isReporting) return;
    this.#isReporting = true;
    try {
      const waits = await this.#options.lockWaits();
      const sessions = [...this.#sessions.values()];
      for (const session of sessions) {
        if (!session.waits) continue;
        const blocked = waitersFor(session.backend, waits);
        const blocks = sessions.filter(({ backend, waits: isWaiting }) => !isWaiting && blocked.has(backend));
        const request = {
          type: 'blocks',
          session: session.number,
          blocks: blocks.map(({ number }) => number),
        } as const;
        this.#options.step({ type: 'lock-request', request });
      }
    } finally {
      this.#isReporting = false;
    }
  }
}

interface SessionParts {
  readonly request: (request: LockRequest) => void;
  readonly isSure: () => boolean;
  /** Called at intervals of deadlock_timeout while the session waits for a lock. */
  readonly overdue: () => void;
  readonly closed: () => void;
  readonly committed: () => LogIndex;
  readonly standIn: () => LockStandIn;
  /** Returns a function that reports whether another node has held any advisory lock since this call. */
  readonly watchOthers: () => () => boolean;
  /** Called when the session starts a statement that may wait in PostgreSQL for another node's advisory lock. */
  readonly checkWaits: () => void;
}

/**
 * No timeouts in the proxy. Used for locks that a statement takes inside PostgreSQL, because the server then enforces
 * lock_timeout and statement_timeout itself.
 */
const NO_LIMITS = { lockTimeout: 0, statementTimeout: 0 };
/** PostgreSQL's default deadlock_timeout, in milliseconds. */
const DEADLOCK_TIMEOUT = 1000;
/**
 * The deadlock timeout, in milliseconds, for a session that already holds a lock in PostgreSQL and then requests it in
 * the decision log. The log may have granted that lock to another local session, which then waits for it in PostgreSQL.
 * The timeout is short to resolve that deadlock quickly.
 */
const SHORT_DEADLOCK_TIMEOUT = 100;

/** The advisory locks of one client session, and its pending request. */
class Session implements LockSession {
  readonly number: number;
  /** The process ID of the session's backend, or 0 before its first lock request. */
  backend = 0;
  /** Maps each held lock to the requests that it blocks: for example, `shared db:1` to `exclusive db:1`. */
  readonly held = new Map<string, readonly string[]>();
  readonly #database: string;
  readonly #lost: (error: PgError) => void;
  readonly #parts: SessionParts;
  #wait: Wait | undefined;
  /** The lock of the session's current request. */
  #requested: HeldLock | undefined;
  #unforeseen: UnforeseenOptions | undefined;

  constructor(number: number, database: string, lost: (error: PgError) => void, parts: SessionParts) {
    this.number = number;
    this.#database = database;
    this.#lost = lost;
    this.#parts = parts;
  }

  get areLocksValid(): boolean {
    return this.#parts.isSure();
  }

  /** Whether the session waits for an advisory lock. */
  get waits(): boolean {
    return this.#wait !== undefined && this.#wait.result === undefined;
  }

  get awaited(): string | undefined {
    return this.waits && this.#requested !== undefined ? this.#requestName(this.#requested) : undefined;
  }

  #requestName({ key, shared }: HeldLock): string {
    return `${shared ? 'shared' : 'exclusive'} ${this.#name(key)}`;
  }

  get runsUnforeseen(): boolean {
    return this.#unforeseen !== undefined;
  }

  acquire(key: string, shared: boolean, options: AcquireOptions, wake: () => void): LockWait {
    return this.#request({ key, shared }, options, wake);
  }

  #request(lock: HeldLock, options: AcquireOptions, wake: () => void, since?: LogIndex): Wait {
    const session = this.number;
    this.backend = options.backend;
    const wait = new Wait(wake, () => this.#parts.request({ type: 'withdraw', session }));
    this.#wait = wait;
    this.#requested = lock;
    wait.limit(options);
    if (options.wait) wait.watch(options.deadlockTimeout, this.#parts.overdue);
    const request = { session, lock: this.#name(lock.key), shared: lock.shared, wait: options.wait };
    this.#parts.request({ type: 'acquire', ...request, ...(since !== undefined && { localGrant: { since } }) });
    return wait;
  }

  unforeseen(options: UnforeseenOptions): UnforeseenLocks {
    const { backend, wake } = options;
    this.backend = backend;
    this.#unforeseen = options;
    const standIn = this.#parts.standIn();
    const state = { ready: standIn.isReady, since: this.#parts.committed() };
    const begin = (): void => {
      state.ready = true;
      state.since = this.#parts.committed();
      if (!standIn.isIdle) this.#parts.checkWaits();
    };
    if (state.ready) begin();
    else
      void standIn.sync().then(() => {
        begin();
        wake();
      });
    const limits = { ...NO_LIMITS, wait: true, deadlockTimeout: SHORT_DEADLOCK_TIMEOUT, backend };
    return {
      get ready() {
        return state.ready;
      },
      confirm: (lock, claimed) => {
        this.#stopWaiting();
        return this.#request(lock, limits, claimed, state.since);
      },
      isContested: this.#parts.watchOthers(),
      end: () => this.#stopWaiting(),
    };
  }

  /**
   * Called when the running statement waits in PostgreSQL for another node's lock. Requests that lock in the decision
   * log too, so that the session gets a place in the cluster's queue. Returns false if the session is not running a
   * statement that was registered with `unforeseen`.
   */
  enqueue(lock: HeldLock): boolean {
    const { granted, failed, backend } = this.#unforeseen ?? {};
    if (granted === undefined || failed === undefined || backend === undefined) return false;
    if (this.waits) return true;
    const limits = { ...NO_LIMITS, wait: true, deadlockTimeout: DEADLOCK_TIMEOUT, backend };
    const wait: Wait = this.#request(lock, limits, () => {
      if (wait.result === 'granted') granted(lock);
      else if (wait.result instanceof PgError) failed(wait.result);
    });
    return true;
  }

  /** Stops tracking the statement that `unforeseen` registered, and withdraws its pending lock request, if any. */
  #stopWaiting(): void {
    if (this.#unforeseen === undefined) return;
    this.#unforeseen = undefined;
    if (!this.waits) return;
    const wait = this.#wait;
    this.#wait = undefined;
    wait?.abandon();
    this.#parts.request({ type: 'withdraw', session: this.number });
  }

  release(locks: readonly (readonly [key: string, shared: boolean])[], wake: () => void): LockWait {
    const session = this.number;
    this.#wait = new Wait(wake, () => undefined);
    const wait = this.#wait;
    this.#requested = undefined;
    for (const [key, shared] of locks) this.held.delete(this.#requestName({ key, shared }));
    const named = locks.map(([key, shared]) => [this.#name(key), shared] as const);
    this.#parts.request({ type: 'release', session, locks: named });
    return wait;
  }

  releaseWith(gid: Gid, locks: readonly (readonly [key: string, shared: boolean])[]): void {
    const named = locks.map(([key, shared]) => [this.#name(key), shared] as const);
    this.#parts.request({ type: 'release-with', session: this.number, locks: named, gid });
  }

  answer(answer: LockAnswer): void {
    const wait = this.#wait;
    this.#wait = undefined;
    if (answer.type === 'granted' && this.#requested !== undefined && wait?.result === undefined)
      this.#hold(this.#requested);
    if (answer.type === 'granted') return wait?.end(answer.doubtful === true ? 'doubtful' : 'granted');
    if (answer.type !== 'failed') return wait?.end(answer.type);
    const { sqlstate, message, detail, hint } = answer.error;
    wait?.end(new PgError(sqlstate, message, { detail, hint }));
  }

  #hold(lock: HeldLock): void {
    const conflicting = (lock.shared ? [false] : [false, true]).map((shared) => this.#requestName({ ...lock, shared }));
    this.held.set(this.#requestName(lock), conflicting);
  }

  /**
   * Whether this database's stand-in is idle. The stand-in holds other nodes' advisory locks in the local PostgreSQL.
   * Unless it is idle, it may still hold a lock that the log has granted to this session, and must release that lock
   * first.
   */
  get isStandInIdle(): boolean {
    return this.#parts.standIn().isIdle;
  }

  releaseFromStandIn(): Promise<void> {
    return this.#parts.standIn().sync(this.#requested?.key);
  }

  lost(reason: string): void {
    const { sqlstate, message, severity, hint } = LOCKS_LOST;
    this.#lost(new PgError(sqlstate, message, { severity, hint, detail: `This node: ${reason}.` }));
  }

  close(): void {
    this.#wait?.abandon();
    this.#wait = undefined;
    this.#parts.closed();
    this.#parts.request({ type: 'close', session: this.number });
  }

  #name(key: string): string {
    return `${this.#database}:${key}`;
  }
}

/** Returns the backends that wait for `backend`, directly or indirectly. */
function waitersFor(backend: number, waits: LockWaits): ReadonlySet<number> {
  const found = new Set<number>();
  const next = [backend];
  for (let pid = next.pop(); pid !== undefined; pid = next.pop()) {
    for (const [waiter, blockers] of waits) {
      if (found.has(waiter) || !blockers.includes(pid)) continue;
      found.add(waiter);
      next.push(waiter);
    }
  }
  return found;
}

/** These two errors use PostgreSQL's wording. */
const LOCK_TIMEOUT = new PgError('55P03', 'canceling statement due to lock timeout');
const STATEMENT_TIMEOUT = new PgError('57014', 'canceling statement due to statement timeout');

/** The longest delay that a Node.js timer supports, in milliseconds. */
const MAX_TIMER_DELAY = 2 ** 31 - 1;

class Wait implements LockWait {
  result: LockWait['result'];
  readonly #wake: () => void;
  readonly #withdraw: () => void;
  readonly #timers: NodeJS.Timeout[] = [];
  #watch: NodeJS.Timeout | undefined;

  constructor(wake: () => void, withdraw: () => void) {
    this.#wake = wake;
    this.#withdraw = withdraw;
  }

  limit({ lockTimeout, statementTimeout }: AcquireOptions): void {
    this.#after(lockTimeout, LOCK_TIMEOUT);
    this.#after(statementTimeout, STATEMENT_TIMEOUT);
  }

  #after(milliseconds: number, error: PgError): void {
    if (milliseconds === 0) return;
    this.#timers.push(setTimeout(() => this.cancel(error), Math.min(milliseconds, MAX_TIMER_DELAY)));
  }

  /** Calls `overdue` at the given interval until the wait ends. */
  watch(milliseconds: number, overdue: () => void): void {
    this.#watch = setInterval(overdue, Math.min(milliseconds, MAX_TIMER_DELAY));
  }

  end(result: NonNullable<LockWait['result']>): void {
    if (this.result !== undefined) return;
    this.abandon();
    this.result = result;
    this.#wake();
  }

  /** Stops the timers, without setting a result or waking the session. */
  abandon(): void {
    for (const timer of this.#timers) clearTimeout(timer);
    clearInterval(this.#watch);
  }

  cancel(error: PgError): void {
    if (this.result !== undefined) return;
    this.#withdraw();
    this.end(error);
  }
}
