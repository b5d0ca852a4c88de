import type { LockCommand, LockOutcome, LockWaits } from '../../commit/core/advisory-locks.ts';
import type { ErrorReport, LogCommand } from '../../commit/core/types.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';

type Locks = readonly (readonly [lock: string, shared: boolean])[];

/**
 * A local session's request about advisory locks. A session has one request in progress at a time, but may send
 * `withdraw` or `close` meanwhile.
 */
export type LockRequest =
  | {
      readonly type: 'acquire';
      readonly session: number;
      readonly lock: string;
      readonly shared: boolean;
      readonly wait: boolean;
      readonly localGrant?: LocalGrant;
    }
  /** Cancels the session's latest `acquire`. */
  | { readonly type: 'withdraw'; readonly session: number }
  | { readonly type: 'release'; readonly session: number; readonly locks: Locks }
  /** Announces that the session will release `locks` if the transaction commits. It must still send `release`. */
  | { readonly type: 'release-with'; readonly session: number; readonly locks: Locks; readonly gid: Gid }
  /** The session has ended, and no longer relies on any of its locks. */
  | { readonly type: 'close'; readonly session: number }
  /**
   * The session waits for an advisory lock, and the local sessions in `blocks` wait in PostgreSQL for its transaction.
   */
  | { readonly type: 'blocks'; readonly session: number; readonly blocks: readonly number[] };

/**
 * Marks a request that is made after the fact: a statement has already taken the lock in the local PostgreSQL, for
 * example inside a function. If another node holds the lock or is ahead in its queue, the request is denied and does
 * not wait. `since` is this node's committed index when the statement began.
 */
export interface LocalGrant {
  readonly since: LogIndex;
}

export type LockAnswer =
  /**
   * The session has the lock.
   *
   * - `until` is the deadline for passing the grant to the session. A caller that misses the deadline must hand the
   *   grant back with a `lock-late` event.
   * - `doubtful` means that the statement may have read stale data: it took the lock in PostgreSQL before asking the
   *   cluster, and another node may have held the lock since the statement began.
   */
  | { readonly type: 'granted'; readonly until: number; readonly doubtful?: true }
  | { readonly type: 'denied' | 'released' }
  | { readonly type: 'failed'; readonly error: ErrorReport };

export type LockEffect =
  | { readonly type: 'lock-answer'; readonly session: number; readonly answer: LockAnswer }
  /**
   * The session must be terminated before anything else happens, because its locks may be granted to other sessions.
   */
  | { readonly type: 'locks-lost'; readonly session: number; readonly reason: string }
  /**
   * Requests Raft's read index, to confirm that this node is still a member and may keep its locks. The answer is
   * `locks-confirmed` with the same `sentAt`.
   */
  | { readonly type: 'confirm-locks'; readonly sentAt: number };

export interface LockAgentSettings {
  readonly self: NodeId;
  /** Milliseconds for which sessions may keep their locks after this node last confirmed its membership. */
  readonly validity: number;
  readonly resendAfter: number;
  /** Milliseconds after which a request fails if it has not appeared in the log. */
  readonly requestTimeout: number;
}

export interface LockAgentView {
  readonly epoch: () => Epoch;
  /** The log index up to which the local server has committed every entry. */
  readonly committed: () => LogIndex;
  readonly propose: (command: LogCommand) => void;
  /** Whether the log has already recorded the lock waits that this `lock-waits` command reports. */
  readonly hasWaits: (waits: LockWaits) => boolean;
  /** Whether a session of another node blocks the waiting request. */
  readonly waitsForOthers: (waiting: Lock) => boolean;
  readonly emit: (effect: LockEffect) => void;
}

interface Outgoing {
  readonly command: LockCommand;
  /** The time at which the session made the request. `sentAt` is the time of the latest proposal. */
  readonly since: number;
  sentAt: number;
  /** Whether the session expects no answer to this command. */
  readonly silent: boolean;
}

interface Session {
  readonly number: number;
  /** The commands that have not appeared in the log yet. Only the first has been proposed. */
  readonly outgoing: Outgoing[];
  /** The session's lock request, from its appearance in the log until the session gets the answer. */
  waitsFor: Lock | undefined;
  /** Set if the local server has already granted the lock of the session's latest request. */
  localGrant: LocalGrant | undefined;
  /**
   * The index of the log entry that granted the request in `waitsFor`. Cleared when the session is notified of the
   * grant.
   */
  granted: LogIndex | undefined;
  /** The last grant that was sent to the session. `onLate` takes it back if it had expired on arrival. */
  lastGrant: { readonly command: Lock; readonly granted: LogIndex } | undefined;
  /** The locks that the session has been granted and has not released, in the format of `lockKey`. */
  readonly held: Set<string>;
  early: EarlyUnlock | undefined;
  closed: boolean;
}

/** An UNLOCK that is proposed right behind a COMMIT, so that both share their round trip. */
interface EarlyUnlock {
  readonly gid: Gid;
  readonly command: Unlock;
  /** Whether the log has the entry. Otherwise the session's `release` needs an entry of its own. */
  isDone: boolean;
}

type Lock = Extract<LogCommand, { type: 'lock' }>;
type Unlock = Extract<LogCommand, { type: 'unlock' }>;

/** The maximum number of locks for which this node remembers when another node last released them. */
const MAX_TRACKED_RELEASES = 10_000;

/** How many times this node confirms its membership within `validity`, the time after which its locks expire. */
const RENEWALS = 8;

/**
 * Manages the advisory locks of this node's sessions. It proposes their requests to the leader, and answers them with
 * the outcomes in the log (commit/core/advisory-locks.ts). A grant is delivered only after this node has committed all
 * earlier entries, so that the session sees the changes of the lock's previous owner.
 *
 * A node can be excluded without knowing it, and its locks must not be granted elsewhere while its sessions still rely
 * on them. Locks therefore expire `validity` milliseconds after the node last proved that it was a member, and the
 * leader waits longer than that before it frees them (`LeaderDuties.freeable`). There are two proofs, each of which
 * counts from the time at which the node sent its request:
 *
 * - The log accepts a lock request of the node.
 * - The node obtains Raft's read index, and its epoch has not ended up to that index.
 */
export class LockAgent {
  readonly #settings: LockAgentSettings;
  readonly #view: LockAgentView;
  readonly #sessions = new Map<number, Session>();
  readonly #earlyUnlocks = new Map<Gid, EarlyUnlock>();
  #request = 0;
  #attempt = 0;
  #now = 0;
  /** The latest time at which this node was certainly a member. */
  #confirmedAt = -Infinity;
  #askedAt = -Infinity;
  /** Raft read indexes that this node has yet to reach. Reaching one proves that it was still a member at `sentAt`. */
  #unread: { readonly sentAt: number; readonly index: LogIndex }[] = [];
  /**
   * For each lock, the index of the last log entry in which another node released it. Releases that are missing from
   * this map happened at or before `#anyReleasedElsewhere`.
   */
  readonly #releasedElsewhere = new Map<string, LogIndex>();
  #anyReleasedElsewhere = 0 as LogIndex;

  constructor(settings: LockAgentSettings, view: LockAgentView) {
    this.#settings = settings;
    this.#view = view;
  }

  /** The time until which sessions may rely on their locks, on the clock of `tick`. */
  get validUntil(): number {
    return this.#confirmedAt + this.#settings.validity;
  }

  // ---- sessions

  onRequest(request: LockRequest): void {
    switch (request.type) {
      case 'acquire':
        return this.#acquire(request);
      case 'withdraw':
        return this.#withdraw(request.session);
      case 'release':
        return this.#release(request);
      case 'release-with':
        return this.#releaseWith(request);
      case 'close': {
        const session = this.#sessions.get(request.session);
        if (session !== undefined) this.#close(session);
        return;
      }
      case 'blocks':
        return this.#blocks(request);
    }
  }

  #acquire({ session: number, lock, shared, wait, localGrant }: Extract<LockRequest, { type: 'acquire' }>): void {
    const { self } = this.#settings;
    const epoch = this.#view.epoch();
    if (epoch === 0) return this.#fail(number, 'this node is not a member of the cluster');
    const session = this.#session(number);
    session.localGrant = localGrant;
    this.#send(session, {
      type: 'lock',
      node: self,
      epoch,
      session: number,
      request: ++this.#request,
      lock,
      shared,
      wait,
    });
  }

  #release({ session: number, locks }: Extract<LockRequest, { type: 'release' }>): void {
    const session = this.#session(number);
    for (const [lock, shared] of locks) session.held.delete(lockKey(lock, shared));
    const early = this.#takeEarly(session);
    const released = new Set(early?.isDone === true ? early.command.locks?.map((lock) => lockKey(...lock)) : []);
    if (released.size > 0 && locks.every((lock) => released.has(lockKey(...lock))))
      this.#answer(session, { type: 'released' });
    else this.#send(session, this.#unlock(session, locks));
  }

  #releaseWith({ session: number, locks, gid }: Extract<LockRequest, { type: 'release-with' }>): void {
    const session = this.#sessions.get(number);
    // The log would ignore an outstanding command after one with a higher request number.
    if (session?.outgoing.length !== 0) return;
    this.#takeEarly(session);
    session.early = { gid, command: this.#unlock(session, locks), isDone: false };
    this.#earlyUnlocks.set(gid, session.early);
  }

  #takeEarly(session: Session): EarlyUnlock | undefined {
    const { early } = session;
    if (early !== undefined) this.#earlyUnlocks.delete(early.gid);
    session.early = undefined;
    return early;
  }

  /** Called after each proposal of a local transaction's COMMIT. */
  onProposed(gid: Gid): void {
    const early = this.#earlyUnlocks.get(gid);
    if (early !== undefined) this.#view.propose({ ...early.command, after: gid, attempt: ++this.#attempt });
  }

  #unlock({ number }: Session, locks: Locks | undefined): Unlock {
    const [node, epoch] = [this.#settings.self, this.#view.epoch()];
    return { type: 'unlock', node, epoch, session: number, request: ++this.#request, locks };
  }

  /**
   * Cancels a session's pending LOCK by sending an UNLOCK. The UNLOCK has a higher request number, so the LOCK has no
   * effect if it reaches the log later.
   */
  #withdraw(number: number): void {
    const session = this.#sessions.get(number);
    if (session === undefined) return;
    const at = session.outgoing.findIndex(({ command }) => command.type === 'lock');
    const unwanted = session.waitsFor ?? session.outgoing.at(at)?.command;
    if (unwanted?.type !== 'lock') return;
    if (at !== -1) session.outgoing.splice(at, 1);
    session.waitsFor = session.granted = undefined;
    // A LOCK that was queued behind another command was never proposed, so it needs no UNLOCK.
    if (at > 0) return;
    const { lock, shared } = unwanted;
    this.#send(session, this.#unlock(session, session.held.has(lockKey(lock, shared)) ? [] : [[lock, shared]]), true);
  }

  #close(session: Session): void {
    if (session.closed) return;
    session.closed = true;
    session.waitsFor = session.granted = session.lastGrant = undefined;
    session.outgoing.length = 0;
    session.held.clear();
    this.#send(session, this.#unlock(session, undefined), true);
  }

  /**
   * For deadlock detection, records in the log that a session which waits for an advisory lock is itself blocking other
   * sessions. Blocked sessions that hold no advisory lock are omitted, because they cannot complete a cycle. The
   * proposal is not retried, because the caller polls for deadlocks repeatedly.
   */
  #blocks({ session: number, blocks }: Extract<LockRequest, { type: 'blocks' }>): void {
    const session = this.#sessions.get(number);
    if (session?.waitsFor === undefined || session.granted !== undefined) return;
    const { node, epoch, request } = session.waitsFor;
    const holders = blocks.filter((one) => (this.#sessions.get(one)?.held.size ?? 0) > 0);
    const waits: LockWaits = { type: 'lock-waits', node, epoch, session: number, request, blocks: holders };
    if (!this.#view.hasWaits(waits)) this.#view.propose(waits);
  }

  #session(number: number): Session {
    const known = this.#sessions.get(number);
    if (known !== undefined) return known;
    const fresh: Session = {
      number,
      outgoing: [],
      waitsFor: undefined,
      localGrant: undefined,
      granted: undefined,
      lastGrant: undefined,
      held: new Set<string>(),
      early: undefined,
      closed: false,
    };
    this.#sessions.set(number, fresh);
    return fresh;
  }

  // ---- proposals

  #send(session: Session, command: LockCommand, silent = false): void {
    this.#takeEarly(session);
    session.outgoing.push({ command, since: this.#now, sentAt: -Infinity, silent });
    if (session.outgoing.length === 1) this.#propose(session);
  }

  #propose({ outgoing }: Session): void {
    const first = outgoing.at(0);
    if (first === undefined) return;
    first.sentAt = this.#now;
    this.#view.propose({ ...first.command, attempt: ++this.#attempt });
  }

  leaderChanged(): void {
    for (const session of this.#sessions.values()) this.#propose(session);
  }

  // ---- log entries

  /** Handles an applied log entry. `outcomes` has the lock requests that the entry decided, from all nodes. */
  onEntry(index: LogIndex, command: LogCommand | undefined, outcomes: readonly LockOutcome[]): void {
    const isOwn = (one: { node: NodeId; epoch: Epoch }) =>
      one.node === this.#settings.self && one.epoch === this.#view.epoch();
    if ((command?.type === 'lock' || command?.type === 'unlock') && isOwn(command)) this.#onOwn(command);
    this.#trackRemoteRelease(index, command);
    for (const outcome of outcomes) if (isOwn(outcome)) this.#onOutcome(index, outcome);
    if (command !== undefined && command.type !== 'commit') this.#denyBlockedLocalGrants();
    if (this.#unread.length > 0) this.#onRead(index);
  }

  #trackRemoteRelease(index: LogIndex, command: LogCommand | undefined): void {
    if (command?.type === 'free-locks' || command?.type === 'admit') this.#anyReleasedElsewhere = index;
    if (command?.type !== 'unlock' || command.node === this.#settings.self) return;
    for (const [lock] of command.locks ?? []) this.#releasedElsewhere.set(lock, index);
    if (command.locks !== undefined && this.#releasedElsewhere.size <= MAX_TRACKED_RELEASES) return;
    this.#anyReleasedElsewhere = index;
    this.#releasedElsewhere.clear();
  }

  /**
   * Whether a session of another node may have held the lock after the log index `since`. Always true if `since`
   * precedes this node's current epoch, because the node does not know of earlier releases.
   */
  #wasHeldElsewhere(lock: string, { since }: LocalGrant): boolean {
    const left = Math.max(this.#releasedElsewhere.get(lock) ?? 0, this.#anyReleasedElsewhere, this.#view.epoch());
    return left > since;
  }

  /**
   * Checks the waiting requests whose statement has already taken the lock in the local PostgreSQL. If a session of
   * another node blocks such a request, it is denied. If only a local session blocks it, it stays queued: that session
   * must already have released the lock in PostgreSQL, or the statement could not have taken it.
   */
  #denyBlockedLocalGrants(): void {
    for (const session of this.#sessions.values()) {
      const { waitsFor, localGrant, granted } = session;
      if (waitsFor === undefined || localGrant === undefined || granted !== undefined) continue;
      if (!this.#view.waitsForOthers(waitsFor)) continue;
      this.#withdraw(session.number);
      this.#answer(session, { type: 'denied' });
    }
  }

  #onOwn(command: LockCommand): void {
    const session = this.#sessions.get(command.session);
    if (session?.early?.command.request === command.request) session.early.isDone = true;
    const first = session?.outgoing.at(0);
    if (session === undefined || first?.command.request !== command.request) return;
    session.outgoing.shift();
    // The log accepted the command, so this node's epoch was still open when the request was made.
    this.#confirmedAt = Math.max(this.#confirmedAt, first.since);
    if (command.type === 'lock') session.waitsFor = command;
    else if (!first.silent) this.#answer(session, { type: 'released' });
    this.#propose(session);
    if (session.closed && session.outgoing.length === 0) this.#sessions.delete(session.number);
  }

  #onOutcome(index: LogIndex, { session: number, request, result, detail }: LockOutcome): void {
    const session = this.#sessions.get(number);
    if (session?.waitsFor?.request !== request) return;
    if (result === 'granted') {
      session.granted = index;
      return this.#deliverGrant(session);
    }
    session.waitsFor = undefined;
    if (result === 'denied') this.#answer(session, { type: 'denied' });
    else
      this.#answer(session, {
        type: 'failed',
        error: {
          sqlstate: '40P01',
          message: 'deadlock detected',
          detail,
          hint: 'Sessions are numbered by the node that they are connected to.',
        },
      });
  }

  /** Delivers the grants whose log entries the local server has committed. */
  onCommitted(): void {
    for (const session of this.#sessions.values()) this.#deliverGrant(session);
  }

  #deliverGrant(session: Session): void {
    const { granted, waitsFor } = session;
    if (granted === undefined || waitsFor === undefined || granted > this.#view.committed()) return;
    session.held.add(lockKey(waitsFor.lock, waitsFor.shared));
    const { localGrant } = session;
    const doubtful = localGrant !== undefined && this.#wasHeldElsewhere(waitsFor.lock, localGrant);
    this.#answer(session, { type: 'granted', until: this.validUntil, ...(doubtful && { doubtful }) });
    session.waitsFor = session.granted = undefined;
    session.lastGrant = { command: waitsFor, granted };
  }

  /**
   * Takes back a grant that expired before it reached the session. The grant is sent again after this node has next
   * confirmed its membership.
   */
  onLate(number: number): void {
    const session = this.#sessions.get(number);
    if (session?.lastGrant === undefined) return;
    const { command, granted } = session.lastGrant;
    session.held.delete(lockKey(command.lock, command.shared));
    session.lastGrant = undefined;
    session.waitsFor = command;
    session.granted = granted;
    this.#askedAt = -Infinity;
  }

  #answer({ number }: Session, answer: LockAnswer): void {
    this.#view.emit({ type: 'lock-answer', session: number, answer });
  }

  #fail(session: number, reason: string): void {
    const error: ErrorReport = {
      sqlstate: '57P03',
      message: 'cannot take an advisory lock: this node cannot reach the cluster now',
      detail: `Node ${this.#settings.self}: ${reason}.`,
      hint: 'Connect to another node, or try again when a majority of the nodes is reachable.',
    };
    this.#view.emit({ type: 'lock-answer', session, answer: { type: 'failed', error } });
  }

  // ---- validity of the locks

  tick(now: number): void {
    this.#now = now;
    if (this.#sessions.size === 0) return;
    for (const session of [...this.#sessions.values()]) this.#onTick(session);
    const isNeeded = [...this.#sessions.values()].some(({ held, waitsFor }) => held.size > 0 || waitsFor !== undefined);
    if (!isNeeded || now - this.#askedAt < this.#settings.validity / RENEWALS) return;
    this.#askedAt = now;
    this.#view.emit({ type: 'confirm-locks', sentAt: now });
  }

  #onTick(session: Session): void {
    if (session.held.size > 0 && this.#now >= this.validUntil) {
      this.#lose(session, 'its membership has not been confirmed in time');
      return this.#close(session);
    }
    const asked = session.outgoing.find(({ command }) => command.type === 'lock');
    if (asked !== undefined && this.#now - asked.since >= this.#settings.requestTimeout) {
      this.#withdraw(session.number);
      this.#fail(session.number, 'the decision log did not accept the request in time');
    }
    const first = session.outgoing.at(0);
    if (first !== undefined && this.#now - first.sentAt >= this.#settings.resendAfter) this.#propose(session);
  }

  #lose(session: Session, reason: string): void {
    this.#view.emit({ type: 'locks-lost', session: session.number, reason });
  }

  /** Handles a read index: every entry that was decided before the time `sentAt` is at or before `index`. */
  onConfirmed(sentAt: number, index: LogIndex, read: LogIndex): void {
    this.#unread.push({ sentAt, index });
    this.#onRead(read);
  }

  #onRead(read: LogIndex): void {
    const before = this.#confirmedAt;
    this.#unread = this.#unread.filter(({ sentAt, index }) => {
      if (index > read) return true;
      this.#confirmedAt = Math.max(this.#confirmedAt, sentAt);
      return false;
    });
    if (this.#confirmedAt > before) this.onCommitted();
  }

  /** Called when this node's membership ends or is about to. Sessions lose their locks, and pending requests fail. */
  left(reason: string): void {
    this.#confirmedAt = -Infinity;
    this.#unread = [];
    const sessions = [...this.#sessions.values()];
    this.#sessions.clear();
    this.#earlyUnlocks.clear();
    for (const session of sessions) {
      if (session.held.size > 0) this.#lose(session, reason);
      else if (!session.closed && this.#isAwaited(session)) this.#fail(session.number, reason);
    }
  }

  #isAwaited({ waitsFor, outgoing }: Session): boolean {
    return waitsFor !== undefined || outgoing.some(({ silent }) => !silent);
  }
}

const lockKey = (lock: string, shared: boolean): string => `${shared ? 'shared' : 'exclusive'} ${lock}`;
