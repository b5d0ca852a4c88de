import type { Epoch, NodeId } from '../../runtime/ids.ts';
import type { LogCommand } from './types.ts';

export type LockCommand = Extract<LogCommand, { type: 'lock' | 'unlock' }>;
export type LockWaits = Extract<LogCommand, { type: 'lock-waits' }>;

/** The state of one advisory lock, as shown to operators. */
export interface LockStatus {
  /** The lock's name, which consists of the database and the key. */
  readonly lock: string;
  readonly holders: readonly LockParty[];
  /** The waiting sessions, in queue order. */
  readonly waiters: readonly LockParty[];
}

interface LockParty {
  readonly node: NodeId;
  /** The session's number, which is unique only within its node. */
  readonly session: number;
  readonly mode: 'ExclusiveLock' | 'ShareLock';
}

/** The result of a LOCK request. If the request had to wait, a later log entry produces the result. */
export interface LockOutcome {
  readonly node: NodeId;
  readonly epoch: Epoch;
  readonly session: number;
  readonly request: number;
  readonly result: 'granted' | 'denied' | 'deadlock';
  /** After a deadlock, the description of the wait cycle for the client's error message. */
  readonly detail?: string;
}

type SessionRow = readonly [node: NodeId, epoch: Epoch, session: number, last: number, held: readonly HeldRow[]];
type HeldRow = readonly [lock: string, exclusive: boolean, shared: boolean];
type WaiterRow = readonly [node: NodeId, epoch: Epoch, session: number, request: number, shared: boolean];
type BlockedRow = readonly [node: NodeId, epoch: Epoch, session: number, blocker: number, request: number];

export interface AdvisoryLocksSnapshot {
  readonly sessions: readonly SessionRow[];
  readonly queues: readonly (readonly [lock: string, waiters: readonly WaiterRow[]])[];
  readonly blocked?: readonly BlockedRow[];
}

interface HeldModes {
  exclusive: boolean;
  shared: boolean;
}

interface Session {
  readonly node: NodeId;
  readonly epoch: Epoch;
  readonly session: number;
  /** The number of the session's newest request in the log. Duplicates and older requests are ignored. */
  lastRequest: number;
  /** The modes that the session holds, by lock name. */
  readonly held: Map<string, HeldModes>;
  waiter: Waiter | undefined;
  /**
   * The sessions of the same node that block this session inside PostgreSQL, for example with a row lock. Each blocker
   * is itself waiting for an advisory lock. The map's value is the number of the blocker's lock request. Once that
   * request has ended, the entry is ignored.
   */
  readonly blockers: Map<Session, number>;
}

interface Waiter {
  readonly session: Session;
  readonly request: number;
  readonly lock: string;
  readonly shared: boolean;
}

/**
 * An edge of the wait-for graph: `session` waits for `blocker`. The wait is for an advisory lock if `session.waiter` is
 * set, and otherwise for a lock inside PostgreSQL.
 */
interface WaitEdge {
  readonly session: Session;
  readonly blocker: Session;
}

interface Lock {
  readonly holders: Map<Session, HeldModes>;
  readonly queue: Waiter[];
}

const NONE: readonly LockOutcome[] = [];

/**
 * The cluster-wide advisory lock table: the holders and the wait queue of each lock. The table is derived from the
 * decision log, so every node computes the same grants without further messages.
 *
 * The rules are those of PostgreSQL's lock.c. A request waits for conflicting holders in other sessions, and for
 * conflicting requests ahead of it in the queue. A session that already holds the lock is queued ahead of the waiters
 * that it blocks. Repeated acquisitions are counted by the session's PostgreSQL backend, not here.
 *
 * A session belongs to one epoch of its node. When the epoch ends, the session's waiting request is removed at once.
 * Its locks stay until one of two entries: FREE-LOCKS, which is appended when no session of that epoch can still rely
 * on a lock, or ADMIT, which a node requests only when it has no such sessions.
 *
 * A deadlock cycle can pass through PostgreSQL. For example, the holder of an advisory lock may wait for a row that a
 * waiter for that advisory lock has updated. Nodes report such waits in LOCK-WAITS entries while they last. A report is
 * valid until either session makes another request.
 */
export class AdvisoryLocks {
  readonly #sessions = new Map<string, Session>();
  readonly #locks = new Map<string, Lock>();

  /** Whether no lock has a holder or a waiter. */
  get isEmpty(): boolean {
    return this.#locks.size === 0;
  }

  /**
   * Whether any session is tracked. A session stays tracked even when it holds no locks, so that duplicates of its
   * requests are detected.
   */
  get hasSessions(): boolean {
    return this.#sessions.size > 0;
  }

  /** Whether the log has this request, or a later request of the same session. False once the session has ended. */
  has({ node, epoch, session, request }: LockCommand): boolean {
    return (this.#sessions.get(keyOf(node, epoch, session))?.lastRequest ?? -1) >= request;
  }

  /** Returns the distinct epochs whose sessions hold locks. */
  epochs(): { node: NodeId; epoch: Epoch }[] {
    const found = new Map<string, { node: NodeId; epoch: Epoch }>();
    for (const { node, epoch, held } of this.#sessions.values())
      if (held.size > 0) found.set(`${node}/${epoch}`, { node, epoch });
    return [...found.values()];
  }

  /** Applies a LOCK or UNLOCK entry. Returns the outcomes of all requests that the entry resolves. */
  apply(command: LockCommand): readonly LockOutcome[] {
    if (this.has(command)) return NONE;
    const outcomes: LockOutcome[] = [];
    const session = this.#session(command);
    session.lastRequest = command.request;
    session.blockers.clear();
    this.#withdraw(session, outcomes);
    if (command.type === 'lock') this.#acquire(session, command, outcomes);
    else if (command.locks !== undefined)
      for (const [lock, shared] of command.locks) this.#release(session, lock, shared, outcomes);
    else this.#end(session, outcomes);
    return outcomes;
  }

  /** Whether applying this LOCK-WAITS entry would change nothing. */
  hasWaits({ node, epoch, session, request, blocks }: LockWaits): boolean {
    const blocker = this.#sessions.get(keyOf(node, epoch, session));
    if (blocker?.waiter?.request !== request) return true;
    return this.#otherSessionsOfNode(blocker).every(
      (one) => (one.blockers.get(blocker) === request) === blocks.includes(one.session),
    );
  }

  /** Whether this LOCK request is blocked by another node's session, either a holder or an earlier waiter. */
  waitsForOthers({ node, epoch, session, request }: Extract<LogCommand, { type: 'lock' }>): boolean {
    const waiting = this.#sessions.get(keyOf(node, epoch, session));
    if (waiting?.waiter?.request !== request) return false;
    return [...this.#blockers(waiting)].some((one) => one.node !== node);
  }

  /** Returns the locks that sessions of other nodes hold, by lock name, and whether each is held exclusively. */
  heldElsewhere(node: NodeId): ReadonlyMap<string, { readonly exclusive: boolean }> {
    const found = new Map<string, { exclusive: boolean }>();
    for (const session of this.#sessions.values()) {
      if (session.node === node) continue;
      for (const [lock, { exclusive }] of session.held)
        found.set(lock, { exclusive: exclusive || found.get(lock)?.exclusive === true });
    }
    return found;
  }

  /**
   * Applies a LOCK-WAITS entry, which lists the sessions that a waiting session blocks inside PostgreSQL. If these
   * waits complete a cycle, the waiting session's request fails with a deadlock.
   */
  blocked({ node, epoch, session, request, blocks }: LockWaits): readonly LockOutcome[] {
    const blocker = this.#sessions.get(keyOf(node, epoch, session));
    const waiter = blocker?.waiter;
    if (blocker === undefined || waiter?.request !== request) return NONE;
    for (const one of this.#otherSessionsOfNode(blocker)) {
      if (blocks.includes(one.session)) one.blockers.set(blocker, request);
      else one.blockers.delete(blocker);
    }
    const cycle = this.#findCycle(blocker);
    if (cycle === undefined) return NONE;
    const outcomes: LockOutcome[] = [];
    this.#answer(waiter, 'deadlock', outcomes, cycle.map(describe).join(' '));
    this.#withdraw(blocker, outcomes);
    return outcomes;
  }

  /** Returns the other sessions of the same node and epoch. */
  #otherSessionsOfNode({ node, epoch, session }: Session): Session[] {
    return [...this.#sessions.values()].filter(
      (one) => one.node === node && one.epoch === epoch && one.session !== session,
    );
  }

  /** Withdraws the waiting requests of an epoch that has ended. The locks of its sessions stay held until `free`. */
  epochEnded(node: NodeId, epoch: Epoch): readonly LockOutcome[] {
    const outcomes: LockOutcome[] = [];
    for (const session of [...this.#sessions.values()]) {
      if (session.node !== node || session.epoch !== epoch) continue;
      this.#withdraw(session, outcomes);
      if (session.held.size === 0) this.#end(session, outcomes);
    }
    return outcomes;
  }

  /**
   * Releases the locks of the node's sessions in `epoch` and earlier epochs. Call this only when none of those sessions
   * can still assume that it holds a lock.
   */
  free(node: NodeId, epoch: Epoch): readonly LockOutcome[] {
    const outcomes: LockOutcome[] = [];
    for (const session of [...this.#sessions.values()]) {
      if (session.node !== node || session.epoch > epoch) continue;
      this.#withdraw(session, outcomes);
      this.#end(session, outcomes);
    }
    return outcomes;
  }

  // ---- one session

  #session({ node, epoch, session }: LockCommand): Session {
    const key = keyOf(node, epoch, session);
    const known = this.#sessions.get(key);
    if (known !== undefined) return known;
    const fresh = newSession(node, epoch, session, 0);
    this.#sessions.set(key, fresh);
    return fresh;
  }

  /**
   * Releases all locks of a session, and deletes its record. The record must not be deleted merely because the session
   * holds no lock. Without its last request number, a late duplicate of a LOCK request would look new, and would
   * acquire a lock that the session no longer wants.
   */
  #end(session: Session, outcomes: LockOutcome[]): void {
    for (const name of [...session.held.keys()]) {
      this.#release(session, name, true, outcomes);
      this.#release(session, name, false, outcomes);
    }
    this.#sessions.delete(keyOf(session.node, session.epoch, session.session));
  }

  #acquire(session: Session, command: Extract<LogCommand, { type: 'lock' }>, outcomes: LockOutcome[]): void {
    const { lock: name, shared, request } = command;
    const held = session.held.get(name);
    const waiter: Waiter = { session, request, lock: name, shared };
    const lock = this.#lock(name);
    const isFree =
      (held !== undefined && (shared ? held.shared : held.exclusive)) ||
      (!conflictsWithHolders(lock, waiter) &&
        (held !== undefined || !lock.queue.some((one) => conflicts(one, waiter))));
    if (isFree) this.#grant(lock, waiter, outcomes);
    else if (!command.wait) this.#answer(waiter, 'denied', outcomes);
    else this.#wait(lock, waiter, outcomes);
    this.#removeIfUnused(name, lock);
  }

  #wait(lock: Lock, waiter: Waiter, outcomes: LockOutcome[]): void {
    const { session } = waiter;
    const held = lock.holders.get(session);
    const before =
      held === undefined ? -1 : lock.queue.findIndex((one) => held.exclusive || (held.shared && !one.shared));
    lock.queue.splice(before === -1 ? lock.queue.length : before, 0, waiter);
    session.waiter = waiter;
    const cycle = this.#findCycle(session);
    if (cycle === undefined) return;
    this.#answer(waiter, 'deadlock', outcomes, cycle.map(describe).join(' '));
    lock.queue.splice(lock.queue.indexOf(waiter), 1);
    session.waiter = undefined;
  }

  #grant(lock: Lock, waiter: Waiter, outcomes: LockOutcome[]): void {
    const { session, shared, lock: name } = waiter;
    const held = session.held.get(name) ?? { exclusive: false, shared: false };
    held[shared ? 'shared' : 'exclusive'] = true;
    session.held.set(name, held);
    lock.holders.set(session, held);
    session.waiter = undefined;
    this.#answer(waiter, 'granted', outcomes);
  }

  #answer(waiter: Waiter, result: LockOutcome['result'], outcomes: LockOutcome[], detail?: string): void {
    const { node, epoch, session } = waiter.session;
    const { request } = waiter;
    outcomes.push({ node, epoch, session, request, result, ...(detail !== undefined && { detail }) });
  }

  #withdraw(session: Session, outcomes: LockOutcome[]): void {
    const { waiter } = session;
    if (waiter === undefined) return;
    session.waiter = undefined;
    const lock = this.#lock(waiter.lock);
    lock.queue.splice(lock.queue.indexOf(waiter), 1);
    this.#wake(waiter.lock, lock, outcomes);
  }

  #release(session: Session, name: string, shared: boolean, outcomes: LockOutcome[]): void {
    const held = session.held.get(name);
    if (held === undefined) return;
    held[shared ? 'shared' : 'exclusive'] = false;
    const lock = this.#lock(name);
    if (!held.exclusive && !held.shared) {
      session.held.delete(name);
      lock.holders.delete(session);
    }
    this.#wake(name, lock, outcomes);
  }

  // ---- one lock

  #lock(name: string): Lock {
    const known = this.#locks.get(name);
    if (known !== undefined) return known;
    const fresh: Lock = { holders: new Map(), queue: [] };
    this.#locks.set(name, fresh);
    return fresh;
  }

  /** Grants the lock, in queue order, to every waiter that is no longer blocked. */
  #wake(name: string, lock: Lock, outcomes: LockOutcome[]): void {
    const staying: Waiter[] = [];
    for (const waiter of lock.queue.splice(0)) {
      if (conflictsWithHolders(lock, waiter) || staying.some((one) => conflicts(one, waiter))) staying.push(waiter);
      else this.#grant(lock, waiter, outcomes);
    }
    lock.queue.push(...staying);
    this.#removeIfUnused(name, lock);
  }

  #removeIfUnused(name: string, lock: Lock): void {
    if (lock.holders.size === 0 && lock.queue.length === 0) this.#locks.delete(name);
  }

  // ---- deadlocks

  /** Returns a wait cycle through `start`, if any. Only a new waiter or a LOCK-WAITS entry can complete a cycle. */
  #findCycle(start: Session): WaitEdge[] | undefined {
    const seen = new Set<Session>();
    const path: WaitEdge[] = [];
    const visit = (session: Session): boolean => {
      if (seen.has(session)) return false;
      seen.add(session);
      for (const blocker of this.#blockers(session)) {
        path.push({ session, blocker });
        if (blocker === start || visit(blocker)) return true;
        path.pop();
      }
      return false;
    };
    return visit(start) ? path : undefined;
  }

  *#blockers({ waiter, blockers }: Session): Generator<Session> {
    if (waiter === undefined) {
      for (const [session, request] of blockers) if (session.waiter?.request === request) yield session;
      return;
    }
    const { holders, queue } = this.#lock(waiter.lock);
    for (const [session, held] of holders)
      if (session !== waiter.session && (held.exclusive || !waiter.shared)) yield session;
    for (const one of queue) {
      if (one === waiter) return;
      if (conflicts(one, waiter)) yield one.session;
    }
  }

  /** Returns the state of at most `limit` locks. */
  list(limit: number): LockStatus[] {
    return [...this.#locks].slice(0, limit).map(([lock, { holders, queue }]) => ({
      lock,
      holders: [...holders].map(([session, { exclusive }]) => party(session, !exclusive)),
      waiters: queue.map(({ session, shared }) => party(session, shared)),
    }));
  }

  // ---- snapshots

  snapshot(): AdvisoryLocksSnapshot {
    const blocked = [...this.#sessions.values()].flatMap(({ node, epoch, session, blockers }) =>
      [...blockers]
        .filter(([{ waiter }, request]) => waiter?.request === request)
        .map(([blocker, request]) => [node, epoch, session, blocker.session, request] as const),
    );
    return {
      ...(blocked.length > 0 && { blocked }),
      sessions: [...this.#sessions.values()].map(({ node, epoch, session, lastRequest, held }) => [
        ...([node, epoch, session, lastRequest] as const),
        [...held].map(([lock, { exclusive, shared }]) => [lock, exclusive, shared] as const),
      ]),
      queues: [...this.#locks]
        .filter(([, { queue }]) => queue.length > 0)
        .map(([lock, { queue }]) => [
          lock,
          queue.map(
            ({ session: { node, epoch, session }, request, shared }) =>
              [node, epoch, session, request, shared] as const,
          ),
        ]),
    };
  }

  static restore({ sessions, queues, blocked = [] }: AdvisoryLocksSnapshot): AdvisoryLocks {
    const locks = new AdvisoryLocks();
    for (const [node, epoch, number, last, held] of sessions) {
      const session = newSession(node, epoch, number, last);
      locks.#sessions.set(keyOf(node, epoch, number), session);
      for (const [name, exclusive, shared] of held) {
        const one = { exclusive, shared };
        session.held.set(name, one);
        locks.#lock(name).holders.set(session, one);
      }
    }
    for (const [lock, waiters] of queues) {
      for (const [node, epoch, number, request, shared] of waiters) {
        const session = locks.#sessions.get(keyOf(node, epoch, number));
        if (session === undefined) throw new Error(`could not restore advisory lock "${lock}": unknown waiter`);
        session.waiter = { session, request, lock, shared };
        locks.#lock(lock).queue.push(session.waiter);
      }
    }
    for (const [node, epoch, number, blocker, request] of blocked) {
      const other = locks.#sessions.get(keyOf(node, epoch, blocker));
      if (other !== undefined) locks.#sessions.get(keyOf(node, epoch, number))?.blockers.set(other, request);
    }
    return locks;
  }
}

const newSession = (node: NodeId, epoch: Epoch, session: number, last: number): Session => ({
  node,
  epoch,
  session,
  lastRequest: last,
  held: new Map<string, HeldModes>(),
  waiter: undefined,
  blockers: new Map<Session, number>(),
});

const keyOf = (node: NodeId, epoch: Epoch, session: number): string => `${node}/${epoch}/${session}`;

const conflicts = (one: Waiter, other: Waiter): boolean =>
  one.session !== other.session && !(one.shared && other.shared);

function conflictsWithHolders({ holders }: Lock, waiter: Waiter): boolean {
  for (const [session, held] of holders)
    if (session !== waiter.session && (held.exclusive || !waiter.shared)) return true;
  return false;
}

const party = ({ node, session }: Session, shared: boolean): LockParty => ({
  node,
  session,
  mode: shared ? 'ShareLock' : 'ExclusiveLock',
});

function describe({ session, blocker }: WaitEdge): string {
  const { node, session: number, waiter } = session;
  const which = `Session ${number} of node ${node}`;
  if (waiter === undefined) return `${which} waits in PostgreSQL for session ${blocker.session} of that node.`;
  return `${which} waits for ${party(session, waiter.shared).mode} on advisory lock ${waiter.lock}.`;
}
