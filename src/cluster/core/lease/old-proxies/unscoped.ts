import { LEASE_TIMES } from '../../../../commit/core/lease-times.ts';
import type { Gid } from '../../../../runtime/ids.ts';
import { invariant } from '../invariant.ts';
import type { Tickets } from '../tickets.ts';

interface UnscopedView {
  readonly shareLocks: (gid: Gid) => void;
  readonly emit: (effect: { type: 'lease-contested'; gid: Gid }) => void;
}

/**
 * Before protocol 11 a transaction has no claim, only a ticket for the whole lease. This class does for it what
 * own-claim.ts does otherwise: it requests stand-ins, and takes a migration out of its lock queue.
 */
export class UnscopedTransactions {
  readonly #tickets: Tickets;
  readonly #view: UnscopedView;
  /** The transactions that have a claim as well. Both kinds are open just after an upgrade. */
  readonly #exempt = new Set<Gid>();
  /** The migrations that wait in a lock queue of their server. Their tickets are `running`. */
  readonly #queued = new Set<Gid>();

  constructor(tickets: Tickets, view: UnscopedView) {
    this.#tickets = tickets;
    this.#view = view;
  }

  exempt(gid: Gid): void {
    this.#exempt.add(gid);
  }

  isExempt(gid: Gid): boolean {
    return this.#exempt.has(gid);
  }

  shareLocks(gid: Gid): void {
    if (!this.#exempt.has(gid)) this.#view.shareLocks(gid);
  }

  /** A replay has met a lock of the transaction. If it has lost the lease, its stand-ins lack that lock. */
  blocksReplay(gid: Gid): void {
    if (this.#tickets.hasLostLease(gid)) this.shareLocks(gid);
  }

  setQueued(gid: Gid, isQueued: boolean): void {
    if (!isQueued) this.#queued.delete(gid);
    else if (this.#tickets.isRunning(gid)) this.#queued.add(gid);
    else this.#view.emit({ type: 'lease-contested', gid });
  }

  leaveLockQueue(gid: Gid): void {
    if (this.#queued.delete(gid)) this.#view.emit({ type: 'lease-contested', gid });
  }

  /** Another node waits for the lease. The transactions behind a migration get the patience again to finish. */
  clearLockQueues(patience: number, now: number): void {
    if (this.#queued.size === 0 || this.#tickets.idleFor(now) < LEASE_TIMES.lockQueuePatience(patience)) return;
    for (const gid of this.#queued) this.leaveLockQueue(gid);
    this.#tickets.recordProgress(now);
  }

  end(gid: Gid): void {
    this.#exempt.delete(gid);
    this.#queued.delete(gid);
  }

  verify(): void {
    for (const gid of this.#queued) invariant(this.#tickets.isRunning(gid), 'a queued migration has the lease');
  }
}
