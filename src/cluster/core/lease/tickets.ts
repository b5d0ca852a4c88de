import type { Gid } from '../../../runtime/ids.ts';
import { invariant } from './invariant.ts';

/**
 * The state of a transaction that needs this node to be the lease holder. `isLong` is true if the transaction has lost
 * the lease before.
 *
 *     enter ──▶ waiting ──admit──▶ running ──revoke──▶ revoked ──enter──▶ waiting
 *
 * The transaction may end in any state. If its wait times out, it returns to `revoked` if `isLong`, and is otherwise
 * forgotten.
 */
type Ticket =
  | { readonly state: 'waiting'; readonly isLong: boolean; readonly since: number }
  /** The transaction has the lease. `isMigrating` is true if it is about to lock tables. */
  | { readonly state: 'running'; readonly isLong: boolean; isMigrating: boolean }
  | { readonly state: 'revoked'; readonly isLong: true };

const REVOKED: Ticket = { state: 'revoked', isLong: true };

/**
 * Tracks the local transactions that need this node to be the lease holder, such as SERIALIZABLE writers. Each has a
 * _ticket_, which says whether it waits for the lease, has it, or has lost it. `WholeLease` drives the transitions.
 */
export class Tickets {
  /** Each transaction's state, ordered by its last change, so that the longest-waiting transaction is found first. */
  readonly #tickets = new Map<Gid, Ticket>();
  readonly #counts: Record<Ticket['state'], number> = { waiting: 0, running: 0, revoked: 0 };
  readonly #onGranted: (gid: Gid, isHeld: boolean) => void;
  #progressAt = 0;

  constructor(onGranted: (gid: Gid, isHeld: boolean) => void) {
    this.#onGranted = onGranted;
  }

  any(state: Ticket['state']): boolean {
    return this.#counts[state] > 0;
  }

  gids(state: Ticket['state']): Gid[] {
    return [...this.#tickets.keys()].filter((gid) => this.stateOf(gid) === state);
  }

  stateOf(gid: Gid): Ticket['state'] | undefined {
    return this.#tickets.get(gid)?.state;
  }

  isRunning(gid: Gid): boolean {
    return this.stateOf(gid) === 'running';
  }

  /** True if the transaction neither has the lease nor waits for it. */
  isInactive(gid: Gid): boolean {
    return (this.stateOf(gid) ?? 'revoked') === 'revoked';
  }

  hasLostLease(gid: Gid): boolean {
    return this.#tickets.get(gid)?.isLong === true && !this.isRunning(gid);
  }

  /**
   * Whether all transactions in this state have lost the lease before, and so are unlikely to end soon. A running
   * migration makes the result false, because it is expected to end soon in any case.
   */
  areAllLong(state: Ticket['state']): boolean {
    for (const ticket of this.#tickets.values()) {
      if (ticket.state !== state) continue;
      if (!ticket.isLong || (ticket.state === 'running' && ticket.isMigrating)) return false;
    }
    return true;
  }

  /** Returns the time since the last progress under the lease, such as a grant, a commit or a transaction's end. */
  idleFor(now: number): number {
    return now - this.#progressAt;
  }

  recordProgress(now: number): void {
    this.#progressAt = now;
  }

  enter(gid: Gid, now: number): void {
    if (this.isInactive(gid)) this.#set(gid, { state: 'waiting', isLong: this.#tickets.has(gid), since: now });
  }

  /**
   * Grants the lease to the waiting transactions. Once this node's time (`lease.slice`) is up, only long transactions
   * still get the lease. They must be able to finish, because they may hold locks that the running transactions wait
   * for.
   */
  admit(isWithinSlice: boolean, now: number): void {
    if (!this.any('waiting')) return;
    for (const [gid, { state, isLong }] of this.#tickets) {
      if (state !== 'waiting') continue;
      if (!isWithinSlice && !isLong) continue;
      this.#set(gid, { state: 'running', isLong, isMigrating: false });
      this.recordProgress(now);
      this.#onGranted(gid, true);
    }
  }

  /** Ends the waits that have lasted for `timeout` or longer. Those transactions then run without the lease. */
  timeOut(timeout: number, now: number): void {
    for (const [gid, ticket] of this.#tickets) {
      if (ticket.state !== 'waiting') continue;
      if (now - ticket.since < timeout) return;
      this.#set(gid, ticket.isLong ? REVOKED : undefined);
      this.#onGranted(gid, false);
    }
  }

  migrate(gid: Gid, now: number): void {
    const ticket = this.#tickets.get(gid);
    if (ticket?.state !== 'running' || ticket.isMigrating) return;
    ticket.isMigrating = true;
    this.recordProgress(now);
  }

  revoke(gid: Gid): void {
    invariant(this.isRunning(gid), 'only a running ticket is revoked');
    this.#set(gid, REVOKED);
  }

  end(gid: Gid): void {
    if (this.#tickets.has(gid)) this.#set(gid, undefined);
  }

  #set(gid: Gid, ticket: Ticket | undefined): void {
    const previous = this.stateOf(gid);
    if (previous !== undefined) this.#counts[previous]--;
    this.#tickets.delete(gid);
    if (ticket !== undefined) {
      this.#tickets.set(gid, ticket);
      this.#counts[ticket.state]++;
    }
    const { waiting, running, revoked } = this.#counts;
    invariant(waiting + running + revoked === this.#tickets.size, 'each ticket is counted once');
  }
}
