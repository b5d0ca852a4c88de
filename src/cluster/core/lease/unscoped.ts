import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { invariant } from './invariant.ts';
import type { Tickets } from './tickets.ts';

interface UnscopedView {
  readonly shareLocks: (gid: Gid) => void;
  readonly emit: (effect: { type: 'lease-contested'; gid: Gid }) => void;
}

/**
 * Does the work of `OwnClaim` for the transactions that have the whole lease and no claim. It requests their stand-ins,
 * and makes a migration stop waiting for a table lock when another node needs the lease.
 */
export class UnscopedTransactions {
  readonly #tickets: Tickets;
  readonly #view: UnscopedView;
  /** The transactions that use scopes. `OwnClaim` requests their stand-ins, so this class must not. */
  readonly #exempt = new Set<Gid>();
  /** The migrations that wait for a table lock in the local PostgreSQL. All of them have the lease. */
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

  /**
   * Called when a lock of the transaction blocks a replay. If the transaction has lost the lease, its stand-ins should
   * have blocked the conflicting write on the other node. They evidently lack this lock, so its locks are sent again.
   */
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

  /**
   * Called when another node is waiting for the lease. Makes stalled migrations stop waiting for their table locks,
   * which unblocks the transactions queued behind them. Also resets the lease's idle timer, so that those transactions
   * have time to finish before the lease moves.
   */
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
