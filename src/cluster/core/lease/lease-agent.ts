/**
 * The write lease (docs/internals/lease.md). This folder decides, and cluster/lease/ performs the effects.
 *
 *   Which node holds the lease?                  commit/core/lease-holder.ts
 *   How long does each wait last, and why?       commit/core/lease-times.ts
 *   May a SERIALIZABLE transaction commit here?  tenure.ts
 *   What is a claim, and what are its states?    claim.ts, own-claim.ts
 *   How do claims reach the arbiter?             node-claims.ts, arbiter.ts
 *   Which request is granted next?               claim-table.ts, wait-graph.ts
 *   When may another node get a held scope?      verdict.ts
 *   When does a blocked statement step back?     step-backs.ts, attempt.ts
 *   How do stand-ins and deadlocks end?          long-transactions.ts
 *   When does the lease move, and where?         whole-lease.ts, tickets.ts, lease-requests.ts
 *   When do reads need the lease?                migrations.ts
 *   What if a ticket has no claim?               unscoped.ts
 *
 * A request for scopes takes one round trip to the arbiter. It takes longer if:
 *
 *   1. A transaction of another node holds an overlapping scope. `ClaimVerdict` in verdict.ts names the steps of that
 *      wait.
 *   2. Another node's earlier request has waited for `lease.slice` (`queuedBehind` in claim-table.ts).
 *   3. The arbiter has delayed its next decisions because many transactions wait (`ClaimTable.decide`).
 *   4. The arbiter lacks the first report of some member (`Knowledge` in arbiter.ts).
 *   5. A message was lost, or the arbiter is silent (`NodeClaims.tick`).
 *
 * A SERIALIZABLE transaction needs the _whole lease_: its own node must be the lease holder. It waits because:
 *
 *   6. Another node holds the lease, or is about to get it (`Phase` in whole-lease.ts).
 *   7. This node has yet to commit the entries of earlier lease holders (`TenureState` in tenure.ts).
 *
 * After the grant, a statement may wait in PostgreSQL for a stand-in or a prepared transaction. If it steps back, its
 * next request waits for its blocker's end. A migration also waits for the users of its tables
 * (cluster/lease/migrations.ts).
 */
import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { ClaimStep, LeaseRequest } from '../../../ports/lease.ts';
import type { Gid, NodeId } from '../../../runtime/ids.ts';
import { mayChangeSchema } from '../../../sql/core/scopes.ts';
import type { LeaseMessage } from '../../messages.ts';
import { NodeClaims, type NodeClaimsView } from './node-claims.ts';
import type { ClaimEffect } from './own-claim.ts';
import { LongTransactions, type LongEffect, type LongEvent, type LongView } from './long-transactions.ts';
import { PendingMigrations } from './migrations.ts';
import type { LeaseNodeSettings } from './settings.ts';
import { WholeLease, type LeaseEffect, type LeaseEvent, type LeaseView } from './whole-lease.ts';

export type LeaseAgentEvent =
  | LeaseEvent
  | LongEvent
  | { readonly type: 'claim'; readonly transaction: LeaseRequest; readonly step: ClaimStep }
  /** The arbiter's timer has fired. The timer exists because some of the arbiter's waits are shorter than a tick. */
  | { readonly type: 'lease-time' }
  /** The local server has not answered the query for its lock waits for `duration` milliseconds. */
  | { readonly type: 'lease-silence'; readonly duration: number };
export type LeaseAgentEffect = LeaseEffect | LongEffect | ClaimEffect;

type View = Omit<LeaseView, 'shareLocks' | 'isSharing'> &
  Omit<LongView, 'peers' | 'shared'> &
  Pick<NodeClaimsView, 'emit'>;

/**
 * Routes the write lease's events to its four parts: moves of the lease between nodes (`WholeLease`), claims, long
 * transactions and pending migrations.
 */
export class LeaseAgent {
  readonly #settings: LeaseNodeSettings;
  readonly #whole: WholeLease;
  readonly #claims: NodeClaims;
  readonly #long: LongTransactions;
  readonly #migrations: PendingMigrations;
  #now = 0;

  constructor(settings: LeaseNodeSettings, view: View) {
    const peers = (): NodeId[] =>
      view.epoch() === 0 ? [] : [...view.logState().members.keys()].filter((node) => node !== settings.self);
    this.#settings = settings;
    this.#long = new LongTransactions(settings, {
      ...view,
      peers,
      shared: (gid, unlisted) => this.#claims.get(gid)?.onShared(unlisted, this.#now),
    });
    const isInactive = (gid: Gid): boolean => this.#claims.get(gid)?.isInactive ?? this.#whole.tickets.isInactive(gid);
    this.#migrations = new PendingMigrations(settings, { ...view, peers, isInactive });
    this.#whole = new WholeLease(settings, {
      ...view,
      shareLocks: (gid) => this.#long.share(gid, this.#now),
      isSharing: () => this.#long.isSharing(this.#now),
    });
    this.#claims = new NodeClaims(settings, {
      ...view,
      shareLocks: (gid) => this.#long.share(gid, this.#now),
      waits: () => this.#long.waits,
    });
  }

  /** Whether the transaction has a claim or stand-ins, or has asked for this node to hold the lease. */
  has(gid: Gid): boolean {
    return this.#claims.get(gid) !== undefined || this.#whole.has(gid) || this.#long.has(gid);
  }

  /** Whether the local server's lock waits must be polled, because the arbiter or deadlock detection may need them. */
  needsWaits(now: number): boolean {
    return this.#long.any || this.#whole.isStalled(now) || this.#claims.isStalled(now);
  }

  get tenure(): WholeLease['tenure'] {
    return this.#whole.tenure;
  }

  get claims(): Pick<NodeClaims, 'get' | 'arbiter'> {
    return this.#claims;
  }

  get long(): Pick<LongTransactions, 'own' | 'backendOf' | 'waits'> {
    return this.#long;
  }

  get migrations(): Pick<PendingMigrations, 'databases'> {
    return this.#migrations;
  }

  /** Must be called before every event of the node. */
  setTime(now: number): void {
    this.#now = now;
  }

  /** Must be called after every event of the node. */
  advance(): void {
    if (this.#long.any) this.#long.onCommitted();
    this.#whole.advance(this.#now);
    this.#claims.advance(this.#now);
  }

  /** Checks the invariants that are too expensive for production. The simulator calls this after every event. */
  verify(): void {
    this.#claims.verify();
    this.#long.verify();
    this.#whole.unscoped.verify();
  }

  /** `mainWriter` is the node with nearly all commits, if any. Other nodes' claims then do not move the lease. */
  tick(mainWriter?: NodeId): void {
    this.#long.tick(this.#now);
    this.#migrations.tick(this.#now);
    this.#claims.tick(this.#now);
    const writer = this.#claims.arbiter?.soleWriter(this.#now);
    if (writer !== undefined && writer === (mainWriter ?? writer)) this.offer(writer);
  }

  /** Starts to move the lease from this node to a peer, unless a transaction needs it elsewhere. */
  offer(to: NodeId): void {
    this.#whole.offer(to, this.#now);
  }

  step(event: LeaseAgentEvent): void {
    switch (event.type) {
      case 'claim':
        return this.#claims.onStep(event.transaction, event.step, this.#now);
      case 'lease-time':
        return;
      case 'lease-silence':
        return this.#onSilence(event.duration);
      case 'lease-enter':
        if (event.hasScopes === true) this.#whole.unscoped.exempt(event.gid);
        return this.#whole.enter(event.gid, this.#now);
      case 'lease-hurry':
        return this.#whole.hurry();
      case 'lease-yield':
        return this.#whole.yield(this.#now);
      case 'lease-migrate':
        if (!this.has(event.gid)) return;
        if (event.blocksReads) this.#migrations.begin(event.gid, event.database, this.#now);
        this.#claims.get(event.gid)?.migrate(this.#now);
        return this.#whole.tickets.migrate(event.gid, this.#now);
      case 'lease-queue': {
        const own = this.#claims.get(event.gid);
        if (own !== undefined) return own.setQueued(event.isQueued, this.#now);
        return this.#whole.unscoped.setQueued(event.gid, event.isQueued);
      }
      case 'lease-suspend':
        this.#claims.get(event.gid)?.suspend();
        return this.#whole.revoke(event.gid);
      case 'lease-leave':
        return this.leave(event.gid);
      case 'locks-listed':
        return this.#long.onListed(event, this.#now);
      case 'locks-held':
        return this.#long.onHeld(event.gid, event.isHeld);
      case 'lease-waits':
        this.#whole.onWaits(event.waits, this.#now);
        this.#claims.onWaits(event.waits, this.#now);
        return this.#long.onWaits([...event.waits, ...this.#claims.waits], this.#now);
    }
  }

  /**
   * Drops this node's claims if its server has been unresponsive for too long. That unblocks the other nodes'
   * transactions. When they try to commit, this node fails to vote and is excluded.
   */
  #onSilence(duration: number): void {
    if (duration <= LEASE_TIMES.claimExpiry(this.#settings)) return;
    for (const gid of this.#claims.gids) {
      this.#claims.expire(gid, this.#now);
      this.#release(gid);
    }
  }

  onMessage(from: NodeId, message: LeaseMessage): void {
    switch (message.t) {
      case 'claims':
      case 'rulings':
        return this.#claims.onMessage(from, message, this.#now);
      case 'want-lease':
        return this.#whole.onWant(from, message, this.#now);
      case 'stand-in':
        return this.#long.onStandIn(from, message, this.#now);
      case 'stand-in-ready':
        return this.#long.onReady(from, message);
      case 'migrations':
        return this.#migrations.onReport(from, message.databases, this.#now);
      case 'long-transactions':
        return this.#long.onReport(from, message, this.#now);
    }
  }

  committing(gid: Gid): void {
    this.#whole.committing(gid, this.#now);
    this.#claims.get(gid)?.committing(this.#now);
  }

  /**
   * Ends a transaction's claim when its commit is proposed. By then every member has prepared the transaction, so
   * PostgreSQL's own locks make conflicting statements wait. A schema statement's claim is kept until the commit is
   * visible, because no lock protects a newly created object.
   */
  proposed(gid: Gid): void {
    if (this.#claims.get(gid)?.claim.held.some(mayChangeSchema) === true) this.#release(gid);
    else this.leave(gid);
  }

  leave(gid: Gid): void {
    this.#claims.end(gid, this.#now);
    this.#release(gid);
  }

  #release(gid: Gid): void {
    this.#whole.leave(gid, this.#now);
    this.#long.end(gid, this.#now);
    this.#migrations.end(gid, this.#now);
  }

  /**
   * Called when a lock of this local transaction blocks the replay of a peer's transaction. An up-to-date stand-in
   * would have blocked that transaction on the peer already, so any stand-in there must be outdated.
   */
  blocksReplay(gid: Gid): void {
    this.#whole.unscoped.blocksReplay(gid);
    this.#claims.get(gid)?.blocksReplay();
  }
}
