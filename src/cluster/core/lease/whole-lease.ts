import { leaseMove } from '../../../commit/core/lease-holder.ts';
import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { LogState } from '../../../commit/core/log-state.ts';
import type { LogCommand } from '../../../commit/core/types.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../../runtime/ids.ts';
import type { PeerMessage } from '../../messages.ts';
import { invariant } from './invariant.ts';
import { OwnRequest, PeerRequests } from './lease-requests.ts';
import { cycleOfOlder, type Wait } from './long-transactions.ts';
import type { LeaseNodeSettings } from './settings.ts';
import { Tenure, type TenureState } from './tenure.ts';
import { Tickets } from './tickets.ts';
import { UnscopedTransactions } from './unscoped.ts';

export type LeaseEvent =
  /**
   * The transaction needs this node to be the lease holder. A long transaction sends this event again for each
   * statement that it begins. `hasScopes` means that the transaction also has a claim on scopes. Its stand-ins are then
   * managed through that claim, not by WholeLease.
   */
  | { readonly type: 'lease-enter'; readonly gid: Gid; readonly hasScopes?: boolean }
  /**
   * A transaction that waits for the lease has a short timeout, so this node's request for the lease becomes urgent.
   */
  | { readonly type: 'lease-hurry' }
  | { readonly type: 'lease-leave'; readonly gid: Gid }
  /** The transaction is about to lock tables (docs/internals/migrations.md). */
  | { readonly type: 'lease-migrate'; readonly gid: Gid; readonly database: string; readonly blocksReads: boolean }
  /** The migration starts or stops waiting for a table lock in the local PostgreSQL. */
  | { readonly type: 'lease-queue'; readonly gid: Gid; readonly isQueued: boolean }
  /**
   * The migration gives up the lease and becomes a long transaction. It is waiting for other transactions, which may
   * need the lease in order to finish.
   */
  | { readonly type: 'lease-suspend'; readonly gid: Gid }
  /** This node is in maintenance, so the lease should move to another node. */
  | { readonly type: 'lease-yield' };

export type LeaseEffect =
  /**
   * The wait for the lease is over, and the transaction may write. If `isHeld` is false, this node could not obtain the
   * lease, and the transaction proceeds without it.
   */
  | { readonly type: 'lease-granted'; readonly gid: Gid; readonly isHeld: boolean }
  /**
   * The migration must stop waiting for its table lock, so that the transactions queued behind it can finish before the
   * lease moves.
   */
  | { readonly type: 'lease-contested'; readonly gid: Gid }
  /** The transaction has lost the lease while open, and must send `lease-enter` again before its next write. */
  | { readonly type: 'lease-revoked'; readonly gid: Gid };

export interface LeaseView {
  /** This node's epoch, or 0 while it is not a member. */
  readonly epoch: () => Epoch;
  readonly acceptsWrites: () => boolean;
  readonly logState: () => LogState;
  readonly committed: () => LogIndex;
  /** Starts to lock the transaction's rows and tables on the other members (long-transactions.ts). */
  readonly shareLocks: (gid: Gid) => void;
  /** Whether any call of `shareLocks` still awaits the members' confirmation and is not yet overdue. */
  readonly isSharing: () => boolean;
  readonly propose: (command: LogCommand) => void;
  readonly emit: (effect: LeaseEffect | { type: 'send'; to: NodeId; message: PeerMessage }) => void;
}

/**
 * Whether this node grants the lease to its own transactions. Every lease term begins with `asking`.
 *
 *     asking ──▶ admitting ──▶ closed ──▶ proposed
 *
 * - `proposed` returns to `closed` if the proposed node can no longer hold the lease.
 * - `closed` returns to `admitting` if no other node wants the lease.
 * - From `admitting` on, this node is the lease holder and has the commits of earlier lease holders.
 * - From `closed` on, no local transaction has the lease.
 */
type Phase =
  /**
   * This node cannot grant the lease to new transactions. If this node holds two lease terms in a row, the transactions
   * that got the lease in the first term may keep running.
   */
  | { readonly name: 'asking' }
  /**
   * Local transactions get the lease. If another node waits, new transactions get it only until this node has held it
   * for the duration `lease.slice`.
   */
  | { readonly name: 'admitting' }
  /**
   * No transaction gets the lease. This node proposes the next lease holder once the other members have confirmed that
   * they have created the requested stand-ins.
   */
  | { readonly name: 'closed' }
  /**
   * This node has proposed a log entry that moves the lease to `successor`. That entry may already be decided, so this
   * node must not resume granting the lease even if the successor's request expires.
   */
  | { readonly name: 'proposed'; readonly successor: NodeId; readonly epoch: Epoch };

/**
 * Moves the lease between nodes for the transactions that need the _whole lease_, which means that their own node must
 * be the lease holder. SERIALIZABLE transactions need it. The lease holder proposes its successor once all such
 * transactions on its own node have finished or stalled.
 */
export class WholeLease {
  readonly #settings: LeaseNodeSettings;
  readonly #view: LeaseView;
  readonly #tenure: Tenure;
  readonly #tickets: Tickets;
  readonly #ownRequest: OwnRequest;
  readonly #peerRequests: PeerRequests;
  readonly #unscoped: UnscopedTransactions;
  #phase: Phase = { name: 'asking' };
  /** When this node last proposed to hand over the lease. Reset with each lease term. */
  #proposedAt = -Infinity;

  constructor(settings: LeaseNodeSettings, view: LeaseView) {
    this.#settings = settings;
    this.#view = view;
    this.#tenure = new Tenure(settings.self);
    this.#tickets = new Tickets((gid, isHeld) => view.emit({ type: 'lease-granted', gid, isHeld }));
    this.#ownRequest = new OwnRequest(settings);
    this.#peerRequests = new PeerRequests(settings);
    this.#unscoped = new UnscopedTransactions(this.#tickets, view);
  }

  get tenure(): Pick<Tenure, 'isHeld' | 'admit'> {
    return this.#tenure;
  }

  get tickets(): Pick<Tickets, 'isInactive' | 'migrate'> {
    return this.#tickets;
  }

  get unscoped(): Pick<UnscopedTransactions, 'exempt' | 'setQueued' | 'blocksReplay' | 'verify'> {
    return this.#unscoped;
  }

  // ---- this node's transactions

  has(gid: Gid): boolean {
    return this.#tickets.stateOf(gid) !== undefined || this.#unscoped.isExempt(gid);
  }

  enter(gid: Gid, now: number): void {
    this.#tickets.enter(gid, now);
  }

  hurry(): void {
    if (this.#tickets.any('waiting')) this.#ownRequest.hurry();
  }

  /** Takes the lease from a running transaction, which becomes a long transaction. */
  revoke(gid: Gid): void {
    if (!this.#tickets.isRunning(gid)) return;
    this.#unscoped.leaveLockQueue(gid);
    this.#tickets.revoke(gid);
    this.#view.emit({ type: 'lease-revoked', gid });
    this.#unscoped.shareLocks(gid);
  }

  /** Counts the start of a commit as progress, because the transaction will soon release the lease. */
  committing(gid: Gid, now: number): void {
    if (this.#tickets.isRunning(gid)) this.#tickets.recordProgress(now);
  }

  /** Forgets a transaction that no longer needs the lease: it has ended, or its locks are now held on every member. */
  leave(gid: Gid, now: number): void {
    if (this.#tickets.isRunning(gid)) this.#tickets.recordProgress(now);
    this.#tickets.end(gid);
    this.#unscoped.end(gid);
  }

  /** Whether another node waits for the lease while the local transactions that hold it make no progress. */
  isStalled(now: number): boolean {
    if (!this.#peerRequests.any || !this.#tickets.any('running')) return false;
    return this.#tickets.idleFor(now) > LEASE_TIMES.handoverStalledAfter(this.#settings.lease);
  }

  /**
   * Records progress if the local transactions that have the lease are deadlocked with each other. They would otherwise
   * look stalled and lose the lease, although PostgreSQL resolves the deadlock after deadlock_timeout.
   */
  onWaits(waits: readonly Wait[], now: number): void {
    const own = waits.filter((gids) => gids.every((gid) => this.#tickets.isRunning(gid as Gid)));
    if (own.some(([waiter]) => cycleOfOlder(waiter, own) !== undefined)) this.#tickets.recordProgress(now);
  }

  // ---- other nodes' requests

  onWant(from: NodeId, { term, isUrgent }: Extract<PeerMessage, { t: 'want-lease' }>, now: number): void {
    this.#peerRequests.add(from, { leaseTerm: term, isUrgent, at: now });
  }

  /**
   * Starts to move the lease to `node`, as if that node had asked for it. Does nothing if a local transaction has the
   * lease or waits for it, or if a peer has requested it.
   */
  offer(node: NodeId, now: number): void {
    if (!this.#isWanted && !this.#tickets.any('running')) this.#requestFor(node, now);
  }

  /** Starts to give up the lease, as if every other member had asked for it. */
  yield(now: number): void {
    const { members } = this.#view.logState();
    if (this.#tenure.state.name === 'elsewhere') return;
    for (const node of members.keys()) if (node !== this.#settings.self) this.#requestFor(node, now);
  }

  #requestFor(node: NodeId, now: number): void {
    const leaseTerm = this.#tenure.leaseHolder?.term;
    if (leaseTerm !== undefined) this.#peerRequests.add(node, { leaseTerm, isUrgent: false, at: now });
  }

  get #isWanted(): boolean {
    return this.#tickets.any('waiting') || this.#peerRequests.any;
  }

  // ---- transitions

  /** Performs the transitions that are due. Must be called after every event. */
  advance(now: number): void {
    this.#followLog(now);
    if (this.#isWanted) {
      if (this.#phase.name !== 'asking') this.#serve(now);
      this.#timeOutTickets(now);
      if (this.#phase.name === 'asking') this.#ask(now);
    }
    if (!this.#tickets.any('running')) return;
    invariant(this.#tenure.state.name !== 'elsewhere', 'tickets run only on the lease holder');
    invariant(this.#phase.name === 'asking' || this.#phase.name === 'admitting', 'no ticket runs during a handover');
  }

  #followLog(now: number): void {
    const { leaseHolder, index } = this.#view.logState();
    const previous = this.#tenure.state;
    if (this.#tenure.follow(leaseHolder, index, this.#view.committed(), now)) this.#onNewTerm(previous, now);
    // Check the epoch too: after a restart, the log may still name this node's previous epoch as the lease holder.
    if (this.#phase.name !== 'asking' || !this.#tenure.isHeld || leaseHolder?.epoch !== this.#view.epoch()) return;
    this.#phase = { name: 'admitting' };
    this.#ownRequest.onAcquired();
    this.#tickets.admit(true, now);
  }

  #onNewTerm(previous: TenureState, now: number): void {
    const { leaseHolder, state } = this.#tenure;
    if (this.#phase.name !== 'asking') this.#ownRequest.onLost(heldFor(previous, now), now);
    this.#phase = { name: 'asking' };
    this.#proposedAt = -Infinity;
    this.#ownRequest.onNewTerm();
    if (leaseHolder !== undefined) this.#peerRequests.onNewTerm(leaseHolder.node, leaseHolder.term);
    if (state.name === 'elsewhere') this.#revokeAll();
  }

  #serve(now: number): void {
    const isWithinSlice = heldFor(this.#tenure.state, now) < this.#settings.lease.slice;
    const successor = this.#chooseSuccessor(now);
    if (successor === undefined) {
      this.#phase = { name: 'admitting' };
      return this.#tickets.admit(true, now);
    }
    if (this.#phase.name === 'admitting') {
      this.#tickets.admit(isWithinSlice, now);
      if (!this.#drain(now)) return;
      this.#phase = { name: 'closed' };
    }
    this.#propose(successor, now);
  }

  #chooseSuccessor(now: number): NodeId | undefined {
    const { members, clientPrepared } = this.#view.logState();
    const mayHold = (node: NodeId): boolean => members.has(node) && clientPrepared.areReadsKnownTo(node);
    if (this.#phase.name === 'proposed') {
      const { successor, epoch } = this.#phase;
      if (members.get(successor) === epoch && mayHold(successor)) return successor;
      this.#phase = { name: 'closed' };
    }
    return this.#peerRequests.next(mayHold, now);
  }

  /** Takes the lease from the local transactions once they have stalled. Returns true if none still has the lease. */
  #drain(now: number): boolean {
    if (!this.#tickets.any('running')) return true;
    const { lease } = this.#settings;
    const usesShortPatience = this.#peerRequests.isUrgent || this.#tickets.areAllLong('running');
    const patience = usesShortPatience ? LEASE_TIMES.shortPatience(lease) : lease.patience;
    this.#unscoped.clearLockQueues(patience, now);
    if (this.#tickets.idleFor(now) < patience) return false;
    this.#revokeAll();
    return true;
  }

  #revokeAll(): void {
    for (const gid of this.#tickets.gids('running')) this.revoke(gid);
  }

  #propose(successor: NodeId, now: number): void {
    if (this.#view.isSharing() || now - this.#proposedAt < this.#settings.resendAfter) return;
    const epoch = this.#view.logState().members.get(successor);
    invariant(epoch !== undefined, 'the successor is a member');
    this.#phase = { name: 'proposed', successor, epoch };
    this.#proposedAt = now;
    this.#view.propose(leaseMove(successor, epoch));
  }

  #ask(now: number): void {
    if (!this.#ownRequest.isDue(this.#tickets, now)) return;
    this.#ownRequest.onSent(now);
    const { self } = this.#settings;
    const { leaseHolder } = this.#tenure;
    const { members } = this.#view.logState();
    if (leaseHolder === undefined || leaseHolder.node === self) return;
    const message = { t: 'want-lease', term: leaseHolder.term, isUrgent: this.#ownRequest.isUrgent } as const;
    for (const to of members.keys()) if (to !== self) this.#view.emit({ type: 'send', to, message });
  }

  /**
   * Ends the waits for the lease that have timed out, or all of them if this node cannot get the lease. Those
   * transactions then run without the lease, and may fail with 40001.
   */
  #timeOutTickets(now: number): void {
    if (!this.#tickets.any('waiting')) return;
    const { clientPrepared } = this.#view.logState();
    const canAcquire = this.#view.acceptsWrites() && clientPrepared.areReadsKnownTo(this.#settings.self);
    this.#tickets.timeOut(canAcquire ? LEASE_TIMES.ticketTimeout(this.#settings) : 0, now);
  }
}

function heldFor(tenure: TenureState, now: number): number {
  invariant(tenure.name === 'held', 'only the lease holder admits tickets or hands over');
  return now - tenure.since;
}
