import { LEASE_TIMES } from '../../../../commit/core/lease-times.ts';
import type { Gid } from '../../../../runtime/ids.ts';
import { invariant } from '../invariant.ts';
import type { Tickets } from '../tickets.ts';

interface UnscopedView {
  readonly shareLocks: (gid: Gid) => void;
  readonly emit: (effect: { type: 'lease-contested'; gid: Gid }) => void;
}

/**
 * Before protocol version 11, a transaction has no claim, only a ticket for the whole lease. For such transactions,
 * this class replaces own-claim.ts: it requests stand-ins, and takes a migration out of its lock queue.
 */
export class UnscopedTransactions {
  readonly #tickets: Tickets;
  readonly #view: UnscopedView;
  /**
   * The transactions that have a claim as well as a ticket, so that own-claim.ts requests their stand-ins. Just after
   * an upgrade, transactions with and without claims are open together.
   */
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

  /**
   * Called when a lock of the transaction blocks a replay. If the transaction has lost the lease, its stand-ins lack
   * that lock, so its locks are sent again.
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
   * Takes stalled migrations out of their lock queues while another node waits for the lease. Restarts the idle time,
   * so that the transactions that were queued behind them can finish.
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
