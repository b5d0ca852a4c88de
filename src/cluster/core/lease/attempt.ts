import { LEASE_TIMES, type LeaseSettings } from '../../../commit/core/lease-times.ts';
import type { ClaimNotice, ClaimStep } from '../../../ports/lease.ts';
import type { Gid } from '../../../runtime/ids.ts';
import type { Scope } from '../../../sql/core/scopes.ts';
import { isGid } from './long-transactions.ts';

/** Limits the size of a claim, because a statement waits directly for every waiter ahead of it in a lock queue. */
const MAX_DIRECT = 4;
/** Limits the memory of a long attempt. A rollback matters only until the next poll shows its effect. */
const MAX_ROLLBACKS = 1000;

/** The result of one poll for this node's lock waits. */
export interface LockWaits {
  /** The transactions and advisory locks for which each waiter waits directly. */
  readonly holders: ReadonlyMap<string, readonly string[]>;
  readonly isLong: (gid: Gid) => boolean;
}

/** One execution of a local statement under a savepoint. Tracks the transactions that block the statement. */
export class Attempt {
  readonly scopes: readonly Scope[];
  /** The latest local transactions that have rolled back to a savepoint during the attempt. */
  readonly #rolledBack = new Set<Gid>();
  readonly #gid: Gid;
  readonly #serial: number;
  readonly #beganAt: number;
  /** The transactions at the head of the statement's lock queues, each with the time at which a poll first saw it. */
  #blockers = new Map<Gid, number>();
  /** The transactions for which the statement waits directly. */
  #direct: readonly Gid[] = [];
  #isSteppingBack = false;
  #isYoung = true;

  constructor(gid: Gid, { serial, scopes }: Extract<ClaimStep, { type: 'attempt' }>, now: number) {
    this.#gid = gid;
    this.#serial = serial;
    this.scopes = scopes;
    this.#beganAt = now;
  }

  get isSteppingBack(): boolean {
    return this.#isSteppingBack;
  }

  /** Whether stand-ins must wait, because the statement is stepping back or the next polls may make it do so. */
  get defersStandIns(): boolean {
    return this.#isSteppingBack || (this.#isYoung && this.scopes.some(({ isExact }) => !isExact));
  }

  /** Whether the statement has run for so long that it may be blocked. */
  isSlow(now: number, lease: LeaseSettings): boolean {
    return now - this.#beganAt >= LEASE_TIMES.slowAttemptAfter(lease);
  }

  /** The transactions that a poll may list as blockers although they have released their locks. */
  get rolledBack(): Iterable<Gid> {
    return this.#rolledBack;
  }

  onRollbackOf(gid: Gid): void {
    const [oldest] = this.#rolledBack.add(gid);
    if (this.#rolledBack.size > MAX_ROLLBACKS) this.#rolledBack.delete(oldest);
  }

  /** Records the statement's blockers. Returns true if one of them is unlikely to end soon. */
  onWaits({ holders, isLong }: LockWaits, now: number, lease: LeaseSettings): boolean {
    this.#isYoung = now - this.#beganAt < LEASE_TIMES.blockedPatience(lease) / 2;
    const reached = new Set(this.isSlow(now, lease) ? holders.get(this.#gid) : []);
    const heads: Gid[] = [];
    for (const holder of reached) {
      if (!isGid(holder)) continue;
      const further = holders.get(holder)?.filter(isGid) ?? [];
      if (further.length === 0) heads.push(holder);
      for (const gid of further) reached.add(gid);
    }
    this.#blockers = new Map(heads.map((gid) => [gid, this.#blockers.get(gid) ?? now]));
    this.#direct = holders.get(this.#gid)?.filter(isGid) ?? [];
    return [...this.#blockers].some(
      ([gid, since]) => isLong(gid) || now - since >= LEASE_TIMES.slowBlockerAfter(lease),
    );
  }

  /** Returns the notice that makes the session step back, unless it was sent before or the statement is not blocked. */
  stepBack(now: number): ClaimNotice | undefined {
    if (this.#isSteppingBack || this.#blockers.size === 0) return undefined;
    this.#isSteppingBack = true;
    // The wanted lock may belong to a transaction that is blocked itself, and that ends before its own blocker.
    const awaited = [...new Set([...this.#blockers.keys(), ...this.#direct.slice(0, MAX_DIRECT)])];
    return { type: 'step-back', serial: this.#serial, awaited, waited: now - Math.min(...this.#blockers.values()) };
  }
}
