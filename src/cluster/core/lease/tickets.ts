import type { Gid } from '../../../runtime/ids.ts';
import { invariant } from './invariant.ts';

/**
 * One transaction's request for the whole lease. `isLong` is true if the ticket has been revoked before.
 *
 *     enter ──▶ waiting ──admit──▶ running ──revoke──▶ revoked ──enter──▶ waiting
 *
 * A ticket may end in any state. If its wait times out, a long ticket returns to `revoked`, and any other is removed.
 */
type Ticket =
  | { readonly state: 'waiting'; readonly isLong: boolean; readonly since: number }
  /** `isMigrating`: the transaction is about to lock tables. */
  | { readonly state: 'running'; readonly isLong: boolean; isMigrating: boolean }
  | { readonly state: 'revoked'; readonly isLong: true };

const REVOKED: Ticket = { state: 'revoked', isLong: true };

/**
 * The _tickets_ of this node's transactions: their requests for the whole lease. whole-lease.ts drives the transitions.
 */
export class Tickets {
  /** The tickets in the order of their last transitions, so that the longest-waiting ticket is found first. */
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
   * Whether no transaction in this state is likely to end soon. A running migration is expected to end soon, even if
   * its ticket was revoked before.
   */
  areAllLong(state: Ticket['state']): boolean {
    for (const ticket of this.#tickets.values()) {
      if (ticket.state !== state) continue;
      if (!ticket.isLong || (ticket.state === 'running' && ticket.isMigrating)) return false;
    }
    return true;
  }

  /** Returns the time since any running transaction last showed progress. */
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
   * Grants the waiting tickets. After `lease.slice`, only long transactions are admitted, because running transactions
   * may be waiting for their locks.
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

  /** Lets the transactions that have waited for `timeout` run without the lease. */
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
