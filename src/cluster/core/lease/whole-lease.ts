import type { LogState } from '../../../commit/core/log-state.ts';
import { HOME_MOVES, LEASE_SINCE } from '../../../commit/core/protocol-version.ts';
import type { LogCommand } from '../../../commit/core/types.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../../runtime/ids.ts';
import type { PeerMessage } from '../../messages.ts';
import { HASTE } from './claim.ts';
import type { ClaimSettings } from './claim-table.ts';
import { cycleOfOlder, type Wait } from './long-transactions.ts';

export type LeaseNodeSettings = ClaimSettings;

/** A transaction runs without the lease after so many times the patience, and twice `heartbeat.timeout`. */
const LONGEST_WAIT = 8;
/** The longest pause before long transactions ask for the lease again, as a share of the patience. */
const LONGEST_PAUSE = 0.25;

export type LeaseEvent =
  /**
   * The transaction needs the whole lease. A long transaction sends this again for each statement that it begins. With
   * `hasScopes`, a claim protects its locks.
   */
  | { readonly type: 'lease-enter'; readonly gid: Gid; readonly hasScopes?: boolean }
  /** A waiting transaction has a short timeout. */
  | { readonly type: 'lease-hurry' }
  | { readonly type: 'lease-leave'; readonly gid: Gid }
  /** The transaction is about to lock tables (docs/internals/migrations.md). */
  | { readonly type: 'lease-migrate'; readonly gid: Gid; readonly database: string; readonly blocksReads: boolean }
  /** The migration enters or leaves a lock queue of its server. */
  | { readonly type: 'lease-queue'; readonly gid: Gid; readonly isQueued: boolean }
  /** The migration waits for transactions that may need the lease, so it becomes a long transaction at once. */
  | { readonly type: 'lease-suspend'; readonly gid: Gid }
  /** This node is in maintenance, so another one should hold the lease. */
  | { readonly type: 'lease-yield' };

export type LeaseEffect =
  /** The transaction may write. `isHeld` is false if this node could not obtain the lease. */
  | { readonly type: 'lease-granted'; readonly gid: Gid; readonly isHeld: boolean }
  /** The migration must leave the lock queue, so that those behind it finish before the lease moves. */
  | { readonly type: 'lease-contested'; readonly gid: Gid }
  /** The transaction has become a long one, and must enter again before its next write. */
  | { readonly type: 'lease-revoked'; readonly gid: Gid };

export interface LeaseView {
  /** 0 while this node is no member. */
  readonly epoch: () => Epoch;
  readonly acceptsWrites: () => boolean;
  readonly logState: () => LogState;
  readonly committed: () => LogIndex;
  /** Starts to lock the transaction's rows and tables on the other members (long-transactions.ts). */
  readonly shareLocks: (gid: Gid) => void;
  /** True until those members have confirmed, or have taken too long. */
  readonly isSharing: () => boolean;
  readonly propose: (command: LogCommand) => void;
  readonly emit: (effect: LeaseEffect | { type: 'send'; to: NodeId; message: PeerMessage }) => void;
}

/** Another node's request. `term` is that of the lease as the sender knew it. */
interface Want {
  readonly term: LogIndex;
  readonly isUrgent: boolean;
  readonly at: number;
}

/**
 * This node's part in the write lease (docs/internals/lease.md). The log names the holder (commit/core/lease-holder.ts). A node
 * whose transactions wait tells all members, and the holder proposes the next one when its own transactions are done.
 * Only SERIALIZABLE depends on the lease for its safety, and the leader checks that. Other transactions wait here only
 * while some proxy is too old for scopes (claims/).
 */
export class WholeLease {
  readonly #self: NodeId;
  readonly #settings: LeaseNodeSettings;
  readonly #view: LeaseView;
  /** With the time at which each began to wait. */
  readonly #waiting = new Map<Gid, number>();
  readonly #running = new Set<Gid>();
  /** The transactions that have lost the lease at least once. They may be waiting or running as well. */
  readonly #long = new Set<Gid>();
  /** The running transactions that are about to lock tables. They get the whole patience, even if they are long. */
  readonly #migrating = new Set<Gid>();
  /** Those of them that wait in a lock queue. */
  readonly #queued = new Set<Gid>();
  readonly #wants = new Map<NodeId, Want>();
  /** The last term of each node, which has satisfied all of its earlier requests. */
  readonly #served = new Map<NodeId, LogIndex>();
  #term: LogIndex | undefined;
  /** The log index at which that term was first seen. */
  #seenAt = 0 as LogIndex;
  /** Undefined unless this node holds the lease, and has committed all that its previous holders did. */
  #heldSince: number | undefined;
  #progressAt = 0;
  #askedAt = -Infinity;
  /** A term of long transactions is slow. So they leave the lease to the others for as long as the last term took. */
  #longPausedUntil = -Infinity;
  #isUrgent = false;
  /** True from the decision to hand the lease over until it is gone, or no longer wanted. */
  #isLeaving = false;
  #proposedAt = -Infinity;
  /** The node that was proposed as the next holder. It may hold the lease already, so its request does not expire. */
  #successor: { readonly node: NodeId; readonly epoch: Epoch } | undefined;

  constructor(settings: LeaseNodeSettings, view: LeaseView) {
    this.#self = settings.self;
    this.#settings = settings;
    this.#view = view;
  }

  has(gid: Gid): boolean {
    return this.#running.has(gid) || this.#waiting.has(gid) || this.#long.has(gid);
  }

  isRevoked(gid: Gid): boolean {
    return this.#long.has(gid) && !this.#running.has(gid);
  }

  isAway(gid: Gid): boolean {
    return !this.#running.has(gid) && !this.#waiting.has(gid);
  }

  enter(gid: Gid, now: number): void {
    if (!this.#running.has(gid) && !this.#waiting.has(gid)) this.#waiting.set(gid, now);
  }

  hurry(): void {
    if (this.#waiting.size === 0 || this.#isUrgent) return;
    this.#isUrgent = true;
    this.#askedAt = -Infinity;
  }

  migrate(gid: Gid, now: number): void {
    if (!this.#running.has(gid) || this.#migrating.has(gid)) return;
    this.#migrating.add(gid);
    this.#progressAt = now;
  }

  setQueued(gid: Gid, isQueued: boolean): void {
    if (!isQueued) this.#queued.delete(gid);
    else if (this.#running.has(gid)) this.#queued.add(gid);
    else this.#view.emit({ type: 'lease-contested', gid });
  }

  /** Makes a running transaction a long one. */
  revoke(gid: Gid): void {
    if (!this.#running.delete(gid) || this.#view.logState().version < LEASE_SINCE) return;
    this.#contest(gid);
    this.#migrating.delete(gid);
    this.#long.add(gid);
    this.#view.emit({ type: 'lease-revoked', gid });
    this.#view.shareLocks(gid);
  }

  #contest(gid: Gid): void {
    if (this.#queued.delete(gid)) this.#view.emit({ type: 'lease-contested', gid });
  }

  /** The transaction has begun to commit, so it will soon leave. */
  committing(gid: Gid, now: number): void {
    if (this.#running.has(gid)) this.#progressAt = now;
  }

  /** The transaction has ended, or its locks are on every member. */
  leave(gid: Gid, now: number): void {
    if (this.#running.delete(gid)) this.#progressAt = now;
    this.#waiting.delete(gid);
    this.#long.delete(gid);
    this.#migrating.delete(gid);
    this.#queued.delete(gid);
  }

  /** True if another node has waited for a part of the patience, during which no transaction has finished here. */
  isStalled(now: number): boolean {
    return this.#wants.size > 0 && this.#running.size > 0 && now - this.#progressAt > this.#settings.lease.patience / 4;
  }

  /** PostgreSQL ends a deadlock of running transactions after deadlock_timeout, so they do not become long ones. */
  onWaits(waits: readonly Wait[], now: number): void {
    const own = waits.filter((gids) => gids.every((gid) => this.#running.has(gid as Gid)));
    if (own.some(([waiter]) => cycleOfOlder(waiter, own) !== undefined)) this.#progressAt = now;
  }

  onWant(from: NodeId, { term, isUrgent }: Extract<PeerMessage, { t: 'want-lease' }>, now: number): void {
    this.#wants.set(from, { term, isUrgent, at: now });
  }

  /** Acts as if that node had asked, unless a transaction needs the lease here. */
  offer(node: NodeId, now: number): void {
    if (this.#term !== undefined && this.#running.size + this.#waiting.size + this.#wants.size === 0)
      this.#wants.set(node, { term: this.#term, isUrgent: false, at: now });
  }

  /** Acts as if every other member had asked. */
  yield(now: number): void {
    const { home, members, version } = this.#view.logState();
    if (home?.node !== this.#self || version < LEASE_SINCE) return;
    for (const node of members.keys())
      if (node !== this.#self) this.#wants.set(node, { term: home.term, isUrgent: false, at: now });
  }

  /** To be called after every event. */
  advance(now: number): void {
    this.#followLog(now);
    if (this.#waiting.size === 0 && this.#wants.size === 0) return;
    if (this.#heldSince === undefined) return this.#wait(now);
    const next = this.#nextHolder(now);
    if (next === undefined) this.#isLeaving = false;
    if (!this.#isLeaving) this.#admit(next === undefined || now - this.#heldSince < this.#settings.lease.slice, now);
    if (next !== undefined) this.#handOver(next, now);
    this.#giveUp(now);
  }

  #followLog(now: number): void {
    const { home, index } = this.#view.logState();
    if (home?.term !== this.#term) {
      this.#term = home?.term;
      this.#seenAt = index;
      if (this.#heldSince !== undefined)
        this.#longPausedUntil = now + Math.min(now - this.#heldSince, LONGEST_PAUSE * this.#settings.lease.patience);
      this.#heldSince = undefined;
      this.#isLeaving = false;
      this.#successor = undefined;
      this.#askedAt = this.#proposedAt = -Infinity;
      if (home !== undefined) this.#served.set(home.node, home.term);
      if (home?.node !== this.#self) this.#revokeAll();
    }
    if (this.#heldSince !== undefined || home?.node !== this.#self || home.epoch !== this.#view.epoch()) return;
    if (this.#view.committed() < this.#seenAt) return;
    this.#heldSince = now;
    this.#isUrgent = false;
    this.#admit(true, now);
  }

  /** A long transaction is admitted even after the slice, because running ones may be waiting for its locks. */
  #admit(isOpen: boolean, now: number): void {
    for (const gid of this.#waiting.keys()) {
      if (!isOpen && !this.#long.has(gid)) continue;
      this.#waiting.delete(gid);
      this.#running.add(gid);
      this.#progressAt = now;
      this.#view.emit({ type: 'lease-granted', gid, isHeld: true });
    }
  }

  /** The nodes take turns in the order of their IDs. */
  #nextHolder(now: number): NodeId | undefined {
    const { members, parked } = this.#view.logState();
    const successor = this.#successor;
    if (
      successor !== undefined &&
      members.get(successor.node) === successor.epoch &&
      parked.areJudgedBy(successor.node)
    )
      return successor.node;
    this.#successor = undefined;
    for (const [node, { term, at }] of this.#wants) {
      const isOver = now - at > this.#settings.resendAfter || term < (this.#served.get(node) ?? 0);
      if (isOver || !members.has(node) || !parked.areJudgedBy(node)) this.#wants.delete(node);
    }
    const nodes = [...this.#wants.keys()].sort((a, b) => a - b);
    return nodes.find((node) => node > this.#self) ?? nodes.at(0);
  }

  #handOver(next: NodeId, now: number): void {
    if (this.#queued.size > 0 && now - this.#progressAt >= this.#patience / HASTE) {
      for (const gid of this.#queued) this.#contest(gid);
      this.#progressAt = now;
    }
    if (this.#running.size > 0) {
      if (now - this.#progressAt < this.#patience) return;
      this.#revokeAll();
    }
    this.#isLeaving = true;
    if (this.#view.isSharing() || now - this.#proposedAt < this.#settings.resendAfter) return;
    this.#proposedAt = now;
    this.#successor = { node: next, epoch: this.#view.logState().members.get(next)! };
    this.#view.propose({ type: 'serializable-home', ...this.#successor });
  }

  get #patience(): number {
    const isHasty =
      [...this.#wants.values()].some(({ isUrgent }) => isUrgent) ||
      [...this.#running].every((gid) => this.#long.has(gid) && !this.#migrating.has(gid));
    return this.#settings.lease.patience / (isHasty ? HASTE : 1);
  }

  #revokeAll(): void {
    for (const gid of this.#running) this.revoke(gid);
  }

  #wait(now: number): void {
    this.#giveUp(now);
    if (this.#waiting.size === 0 || now - this.#askedAt < this.#settings.resendAfter / 5) return;
    const isPaused = now < this.#longPausedUntil && !this.#isUrgent;
    if (isPaused && [...this.#waiting.keys()].every((gid) => this.#long.has(gid))) return;
    this.#askedAt = now;
    const { home, members, version } = this.#view.logState();
    if (home === undefined || home.node === this.#self) return;
    // The holder may not know requests. The leader then lets each node keep the lease for a while.
    if (version < LEASE_SINCE)
      return this.#view.propose({ type: 'serializable-home', node: this.#self, epoch: this.#view.epoch() });
    const message = { t: 'want-lease', term: home.term, isUrgent: this.#isUrgent } as const;
    for (const to of members.keys()) if (to !== this.#self) this.#view.emit({ type: 'send', to, message });
  }

  /** Without the lease a transaction can still commit, but it may lose a conflict. */
  #giveUp(now: number): void {
    if (this.#waiting.size === 0) return;
    const { version, parked } = this.#view.logState();
    const canCome = this.#view.acceptsWrites() && version >= HOME_MOVES && parked.areJudgedBy(this.#self);
    const longest = LONGEST_WAIT * this.#settings.lease.patience + 2 * this.#settings.heartbeatTimeout;
    for (const [gid, since] of this.#waiting) {
      if (canCome && now - since < longest) return;
      this.#waiting.delete(gid);
      this.#view.emit({ type: 'lease-granted', gid, isHeld: false });
    }
  }
}
