import type { Gid, NodeId } from '../../runtime/ids.ts';
import type { LeaseMessage } from '../messages.ts';
import { LongTransactions, type LongEffect, type LongEvent, type LongView } from './long-transactions.ts';
import { PendingMigrations } from './migrations.ts';
import {
  WriteLease,
  type LeaseEffect,
  type LeaseEvent,
  type LeaseNodeSettings,
  type LeaseView,
} from './write-lease.ts';

export type LeaseAgentEvent = LeaseEvent | LongEvent;
export type LeaseAgentEffect = LeaseEffect | LongEffect;

type View = Omit<LeaseView, 'shareLocks' | 'isSharing'> & Omit<LongView, 'peers'>;

/** Joins the write lease with the stand-ins of the transactions that outlast it, and with pending migrations. */
export class LeaseAgent {
  readonly #lease: WriteLease;
  readonly #long: LongTransactions;
  readonly #migrations: PendingMigrations;
  #now = 0;

  constructor(settings: LeaseNodeSettings, view: View) {
    const peers = (): NodeId[] =>
      view.epoch() === 0 ? [] : [...view.logState().members.keys()].filter((node) => node !== settings.self);
    this.#long = new LongTransactions(settings, { ...view, peers });
    this.#migrations = new PendingMigrations(settings, { ...view, peers, isAway: (gid) => this.#lease.isAway(gid) });
    this.#lease = new WriteLease(settings, {
      ...view,
      shareLocks: (gid) => this.#long.share(gid, this.#now),
      isSharing: () => this.#long.isSharing,
    });
  }

  get lease(): Pick<WriteLease, 'has' | 'isStalled'> {
    return this.#lease;
  }

  get long(): Pick<LongTransactions, 'any' | 'own' | 'isAwaited'> {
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
  }

  tick(): void {
    this.#long.tick(this.#now);
    this.#migrations.tick(this.#now);
  }

  step(event: LeaseAgentEvent): void {
    switch (event.type) {
      case 'lease-enter':
        return this.#lease.enter(event.gid, this.#now);
      case 'lease-hurry':
        return this.#lease.hurry();
      case 'lease-yield':
        return this.#lease.yield(this.#now);
      case 'lease-migrate':
        if (!this.#lease.has(event.gid)) return;
        if (event.blocksReads) this.#migrations.begin(event.gid, event.database, this.#now);
        return this.#lease.migrate(event.gid, this.#now);
      case 'lease-queue':
        return this.#lease.setQueued(event.gid, event.isQueued);
      case 'lease-suspend':
        return this.#lease.revoke(event.gid);
      case 'lease-leave':
        return this.leave(event.gid);
      case 'locks-listed':
        return this.#long.onListed(event, this.#lease.has(event.gid));
      case 'locks-held':
        return this.#long.onHeld(event.gid);
      case 'lease-waits':
        this.#lease.onWaits(event.waits, this.#now);
        return this.#long.onWaits(event.waits, this.#now);
    }
  }

  onMessage(from: NodeId, message: LeaseMessage): void {
    switch (message.t) {
      case 'want-lease':
        return this.#lease.onWant(from, message, this.#now);
      case 'stand-in':
        return this.#long.onStandIn(from, message, this.#now);
      case 'stand-in-ready':
        return this.#long.onReady(from, message.gid);
      case 'migrations':
        return this.#migrations.onReport(from, message.databases, this.#now);
      case 'long-transactions':
        return this.#long.onReport(from, message, this.#now);
    }
  }

  committing(gid: Gid): void {
    this.#lease.committing(gid, this.#now);
  }

  leave(gid: Gid): void {
    this.#lease.leave(gid, this.#now);
    this.#long.end(gid, this.#now);
    this.#migrations.end(gid, this.#now);
  }

  /** A replay has met a lock of this transaction. If it is a long one, its stand-ins lack that lock. */
  blocksReplay(gid: Gid): void {
    if (this.#lease.isRevoked(gid)) this.#long.share(gid, this.#now);
  }
}
