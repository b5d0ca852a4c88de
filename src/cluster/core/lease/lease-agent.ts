import type { ClaimStep, LeaseRequest } from '../../../ports/lease.ts';
import type { Gid, NodeId } from '../../../runtime/ids.ts';
import type { LeaseMessage } from '../../messages.ts';
import { NodeClaims, type NodeClaimsView } from './node-claims.ts';
import type { ClaimEffect } from './own-claim.ts';
import { LongTransactions, type LongEffect, type LongEvent, type LongView } from './long-transactions.ts';
import { PendingMigrations } from './migrations.ts';
import {
  WholeLease,
  type LeaseEffect,
  type LeaseEvent,
  type LeaseNodeSettings,
  type LeaseView,
} from './whole-lease.ts';

export type LeaseAgentEvent =
  | LeaseEvent
  | LongEvent
  | { readonly type: 'claim'; readonly transaction: LeaseRequest; readonly step: ClaimStep }
  /** Time has passed. The arbiter's waits are shorter than a tick. */
  | { readonly type: 'lease-time' }
  /** This node's server has left a query for its waits unanswered for so many milliseconds. */
  | { readonly type: 'lease-silence'; readonly duration: number };
export type LeaseAgentEffect = LeaseEffect | LongEffect | ClaimEffect;

type View = Omit<LeaseView, 'shareLocks' | 'isSharing'> &
  Omit<LongView, 'peers' | 'shared'> &
  Pick<NodeClaimsView, 'emit'>;

/** Joins the write lease with the claims on its scopes, the stand-ins of long transactions, and pending migrations. */
export class LeaseAgent {
  readonly #settings: LeaseNodeSettings;
  readonly #lease: WholeLease;
  readonly #claims: NodeClaims;
  readonly #long: LongTransactions;
  readonly #migrations: PendingMigrations;
  /** The transactions that wait for the whole lease only because they are SERIALIZABLE. */
  readonly #scoped = new Set<Gid>();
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
    const isAway = (gid: Gid): boolean => this.#claims.get(gid)?.isAway ?? this.#lease.isAway(gid);
    this.#migrations = new PendingMigrations(settings, { ...view, peers, isAway });
    this.#lease = new WholeLease(settings, {
      ...view,
      shareLocks: (gid) => this.#shareUnscoped(gid),
      isSharing: () => this.#long.isSharing(this.#now),
    });
    this.#claims = new NodeClaims(settings, {
      ...view,
      shareLocks: (gid) => this.#long.share(gid, this.#now),
      waits: () => this.#long.waits,
    });
  }

  #shareUnscoped(gid: Gid): void {
    if (!this.#scoped.has(gid)) this.#long.share(gid, this.#now);
  }

  /** True until the transaction has left. */
  has(gid: Gid): boolean {
    return this.#claims.get(gid) !== undefined || this.#lease.has(gid) || this.#scoped.has(gid) || this.#long.has(gid);
  }

  /** True if the other members or the arbiter may need `lease-waits`. */
  needsWaits(now: number): boolean {
    return this.#long.any || this.#lease.isStalled(now) || this.#claims.isStalled(now);
  }

  get claims(): Pick<NodeClaims, 'get' | 'arbiter'> {
    return this.#claims;
  }

  get long(): Pick<LongTransactions, 'own' | 'isAwaited' | 'backendOf'> {
    return this.#long;
  }

  get migrations(): Pick<PendingMigrations, 'databases'> {
    return this.#migrations;
  }

  /** To be called before every event of the node. */
  setTime(now: number): void {
    this.#now = now;
  }

  /** To be called after every event of the node. */
  advance(): void {
    if (this.#long.any) this.#long.onCommitted();
    this.#lease.advance(this.#now);
    this.#claims.advance(this.#now);
  }

  tick(): void {
    this.#long.tick(this.#now);
    this.#migrations.tick(this.#now);
    this.#claims.tick(this.#now);
    const writer = this.#claims.arbiter?.loneWriter(this.#now);
    if (writer !== undefined) this.#lease.offer(writer, this.#now);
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
        if (event.hasScopes === true) this.#scoped.add(event.gid);
        return this.#lease.enter(event.gid, this.#now);
      case 'lease-hurry':
        return this.#lease.hurry();
      case 'lease-yield':
        return this.#lease.yield(this.#now);
      case 'lease-migrate':
        if (!this.has(event.gid)) return;
        if (event.blocksReads) this.#migrations.begin(event.gid, event.database, this.#now);
        this.#claims.get(event.gid)?.migrate(this.#now);
        return this.#lease.migrate(event.gid, this.#now);
      case 'lease-queue': {
        const own = this.#claims.get(event.gid);
        if (own !== undefined) return own.setQueued(event.isQueued, this.#now);
        return this.#lease.setQueued(event.gid, event.isQueued);
      }
      case 'lease-suspend':
        this.#claims.get(event.gid)?.suspend();
        return this.#lease.revoke(event.gid);
      case 'lease-leave':
        return this.leave(event.gid);
      case 'locks-listed':
        return this.#long.onListed(event, this.#now);
      case 'locks-held':
        return this.#long.onHeld(event.gid, event.isHeld);
      case 'lease-waits':
        this.#lease.onWaits(event.waits, this.#now);
        return this.#long.onWaits([...event.waits, ...this.#claims.waits], this.#now);
    }
  }

  /** Without its claims the other nodes commit, and exclude this node for its missing vote. */
  #onSilence(duration: number): void {
    if (duration <= 2 * this.#settings.heartbeatTimeout) return;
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
        return this.#lease.onWant(from, message, this.#now);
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
    this.#lease.committing(gid, this.#now);
    this.#claims.get(gid)?.committing(this.#now);
  }

  /**
   * Every member has the transaction's locks, for which the next holder of its scopes will wait. The whole database
   * stays claimed until the commit is visible, because no lock protects a new object.
   */
  proposed(gid: Gid): void {
    const isWhole = this.#claims.get(gid)?.claim.held.some(({ mode }) => mode === 'any') === true;
    if (isWhole) this.#release(gid);
    else this.leave(gid);
  }

  leave(gid: Gid): void {
    this.#claims.end(gid, this.#now);
    this.#release(gid);
  }

  #release(gid: Gid): void {
    this.#scoped.delete(gid);
    this.#lease.leave(gid, this.#now);
    this.#long.end(gid, this.#now);
    this.#migrations.end(gid, this.#now);
  }

  /** A replay has met a lock of this transaction. If it is a long one, its stand-ins lack that lock. */
  blocksReplay(gid: Gid): void {
    if (this.#lease.isRevoked(gid)) this.#shareUnscoped(gid);
    this.#claims.get(gid)?.blocksReplay();
  }
}
