import type { LeaseAgentEffect } from '../../src/cluster/core/lease/lease-agent.ts';
import type { Wait } from '../../src/cluster/core/lease/long-transactions.ts';
import type { ClaimNotice } from '../../src/ports/lease.ts';
import type { Gid } from '../../src/runtime/ids.ts';
import { SessionClaim } from '../../src/session/claim.ts';
import { rowsWithKey, type Scope } from '../../src/sql/core/scopes.ts';
import type { SimNode } from './node.ts';
import { DATABASE } from './postgres.ts';
import { Violation } from './trace.ts';

const TABLE = 't';
const WHOLE_TABLE: Scope = { table: TABLE, mode: 'update', equalities: [], isExact: false };

/** Whether the key names a newly inserted row, which no stand-in can lock. */
const isNew = (key: string): boolean => key.startsWith('new');

export const scopeOf = (key: string): Scope => ({
  table: TABLE,
  mode: isNew(key) ? 'key' : 'update',
  equalities: [['id', [key]]],
  isExact: true,
});

/** A transaction that only locks rows. LeaseClients tracks these locks, separately from the model of PostgreSQL. */
interface Locker {
  readonly gid: Gid;
  /** The rows that the transaction has yet to lock. */
  readonly keys: string[];
  /** The pause after each row, in milliseconds. */
  readonly pause: number;
  readonly isRepeated: boolean;
  /** Whether the statements hide which rows they lock, so that their scope is the whole table. */
  readonly isVague: boolean;
  readonly canStepBack: boolean;
  hasLease: boolean;
  isBlocked: boolean;
  /** Whether the transaction is a migration that waits in a lock queue. */
  isQueued?: boolean;
  /** The rows locked under the lease, which no transaction on another node may get. */
  readonly protectedKeys: Set<string>;
}

/**
 * Models one node's sessions and stand-ins for the write lease. The transactions of clients.ts only wait for the lease.
 * The lockers of this class can also stay open after the lease has moved. They run after the faults have ended, so that
 * stricter rules can be checked for them.
 */
export class LeaseClients {
  readonly #node: SimNode;
  readonly #waiting = new Map<Gid, () => void>();
  readonly #standIns = new Set<Gid>();
  readonly #lockers = new Map<Gid, Locker>();
  /** The transaction or stand-in that has locked each row on this node. */
  readonly #rows = new Map<string, Gid>();
  readonly #claims = new Map<Gid, SessionClaim>();
  readonly #listeners = new Map<Gid, (notice: ClaimNotice) => void>();
  #isRepeating = false;
  #hasReported = false;
  /** The number of lockers that have ended. */
  ended = 0;
  /** The number of times that a statement has stepped back. */
  steppedBack = 0;
  /** False while this node has no connection for a stand-in. */
  canStandIn = true;

  constructor(node: SimNode) {
    this.#node = node;
  }

  get busy(): boolean {
    return this.#lockers.size > 0;
  }

  /**
   * Whether this run uses scopes. Other seeds use the whole lease for every transaction. They include the seeds that
   * have found bugs in the whole lease.
   */
  get hasScopes(): boolean {
    return [2, 5, 6].includes(this.#node.world.seed % 7);
  }

  holds(key: string): boolean {
    return this.#lockers.has(this.#rows.get(key)!);
  }

  enter(gid: Gid, granted: () => void): void {
    this.#waiting.set(gid, granted);
    this.#node.feed({ type: 'lease-enter', gid, hasScopes: this.hasScopes });
  }

  claim(gid: Gid, scopes: readonly Scope[], granted: () => void): void {
    const claim = this.#claims.get(gid) ?? this.#open(gid);
    const attempt = (): void => {
      if (claim.take(scopes) && this.#waiting.delete(gid)) granted();
    };
    this.#waiting.set(gid, attempt);
    attempt();
  }

  /** Asks whether another node's transaction may have removed a row. Returns a function that polls for the answer. */
  askAboutRemoval(key: string): () => boolean | undefined {
    const gid = this.#node.allocate(undefined, true);
    const claim = this.#open(gid);
    claim.askAboutRemovals([rowsWithKey(scopeOf(key))]);
    return () => {
      if (claim.isWaiting) return undefined;
      claim.end();
      return claim.refusedTable === TABLE;
    };
  }

  #open(gid: Gid): SessionClaim {
    const claim = new SessionClaim(
      {
        open: (transaction, listener) => {
          this.#listeners.set(gid, listener);
          return { step: (step) => this.#node.feed({ type: 'claim', transaction, step }), end: () => this.leave(gid) };
        },
      },
      { gid, database: DATABASE, backend: 0 },
      () => this.#later(0.05, () => this.#waiting.get(gid)?.()),
    );
    this.#claims.set(gid, claim);
    return claim;
  }

  leave(gid: Gid): void {
    for (const map of [this.#waiting, this.#claims, this.#listeners]) map.delete(gid);
    if (this.#node.core.leases.has(gid)) this.#node.feed({ type: 'lease-leave', gid });
  }

  /** Resets the state after a crash of the proxy. */
  lost(): void {
    for (const map of [this.#waiting, this.#lockers, this.#rows, this.#claims, this.#listeners]) map.clear();
  }

  /** Starts two sessions that lock the same row repeatedly, so that the node always has a running transaction. */
  startShort(): void {
    this.#isRepeating = true;
    for (let i = 0; i < 2; i++) this.#begin(['hot'], 5, true);
  }

  stop(): void {
    this.#isRepeating = false;
  }

  runLong(keys: string[], pause = 3 * this.#node.world.settings.lease.patience, isVague = false): void {
    this.#begin(keys, pause, false, isVague);
  }

  /** Starts a transaction whose only statement has the scope of the whole table, and can step back. */
  runSteppingBack(key: string): void {
    this.#begin([key], 30, false, true, true);
  }

  /** Releases the locks of the row's owner, as ROLLBACK TO SAVEPOINT does. Its transaction stays open. */
  rollBackToSavepoint(key: string): void {
    const gid = this.#rows.get(key)!;
    const claim = this.#claims.get(gid)!;
    claim.willRollBack();
    this.#lockers.get(gid)!.protectedKeys.clear();
    this.#release(gid);
    claim.statementsEnded();
  }

  /**
   * Makes the locker of this row a migration. With `isQueued`, the migration waits in a table's lock queue on its own
   * node.
   */
  migrate(key: string, isQueued: boolean): void {
    const locker = this.#lockers.get(this.#rows.get(key)!)!;
    const { gid } = locker;
    locker.isQueued = isQueued && locker.hasLease;
    this.#node.feed({ type: 'lease-migrate', gid, database: DATABASE, blocksReads: true });
    if (locker.isQueued) this.#node.feed({ type: 'lease-queue', gid, isQueued });
  }

  get hasPendingMigration(): boolean {
    return this.#node.core.leases.migrations.databases.includes(DATABASE);
  }

  get isBlocked(): boolean {
    return [...this.#lockers.values()].some(({ isBlocked }) => isBlocked);
  }

  endAll(): void {
    for (const locker of this.#lockers.values()) this.#end(locker);
  }

  #begin(keys: string[], pause: number, isRepeated: boolean, isVague = false, canStepBack = false): void {
    const gid = this.#node.allocate(undefined, true);
    const locker = {
      gid,
      keys,
      pause,
      isRepeated,
      isVague,
      canStepBack,
      hasLease: false,
      isBlocked: false,
      protectedKeys: new Set<string>(),
    };
    this.#lockers.set(gid, locker);
    this.#next(locker);
  }

  #next(locker: Locker): void {
    if (!this.#lockers.has(locker.gid)) return;
    if (locker.keys.length === 0) this.#end(locker);
    else if (locker.canStepBack) this.#attempt(locker);
    else if (this.hasScopes)
      this.claim(locker.gid, [locker.isVague ? WHOLE_TABLE : scopeOf(locker.keys[0])], () => this.#lock(locker));
    else if (locker.hasLease) this.#lock(locker);
    else this.enter(locker.gid, () => this.#lock(locker));
  }

  /** Models session/features/lease/step-back.ts. */
  #attempt(locker: Locker): void {
    this.claim(locker.gid, [WHOLE_TABLE], () => {
      const claim = this.#claims.get(locker.gid)!;
      if (claim.isContended) claim.beginAttempt();
      this.#lock(locker);
    });
    this.#claims.get(locker.gid)?.offerStepBack();
  }

  #stepBack(locker: Locker): void {
    const claim = this.#claims.get(locker.gid);
    if (claim?.stepBack === undefined) return;
    locker.isBlocked = false;
    this.steppedBack++;
    claim.steppedBack(claim.stepBack);
    this.#attempt(locker);
  }

  #lock(locker: Locker): void {
    const [key] = locker.keys;
    locker.isBlocked = this.#rows.has(key);
    if (locker.isBlocked || !this.#lockers.has(locker.gid)) return;
    if (locker.hasLease) this.#protect(locker, key);
    this.#rows.set(key, locker.gid);
    locker.keys.shift();
    this.#claims.get(locker.gid)?.endAttempt();
    this.#claims.get(locker.gid)?.statementsEnded();
    if (locker.pause !== Infinity) this.#later(locker.pause, () => this.#next(locker));
  }

  #protect(locker: Locker, key: string): void {
    const all = this.#node.world.nodes.flatMap(({ leases }) => [...leases.#lockers.values()]);
    const other = all.find(({ protectedKeys }) => protectedKeys.has(key));
    if (other !== undefined) throw new Violation('lease', `${locker.gid} takes row ${key}, which ${other.gid} has`);
    locker.protectedKeys.add(key);
  }

  #end({ gid, isRepeated }: Locker): void {
    if (!this.#lockers.delete(gid)) return;
    this.ended++;
    if (isRepeated && this.#isRepeating) this.#begin(['hot'], 5, true);
    this.leave(gid);
    this.#release(gid);
  }

  #release(gid: Gid): void {
    for (const [key, owner] of this.#rows) if (owner === gid) this.#rows.delete(key);
    for (const locker of this.#lockers.values()) if (locker.isBlocked) this.#lock(locker);
  }

  /** Reports the lock waits to the core. Must be called at each tick. */
  reportWaits(): void {
    const blocked = [...this.#lockers.values()].filter(({ isBlocked }) => isBlocked);
    const waits = blocked.map(({ gid, keys }): Wait => [gid, this.#rows.get(keys[0])!]);
    const isDue = waits.length > 0 || (this.hasScopes && this.busy);
    if (isDue || this.#hasReported) this.#node.feed({ type: 'lease-waits', waits });
    this.#hasReported = isDue;
  }

  perform(effect: LeaseAgentEffect): void {
    const { gid } = effect;
    const locker = this.#lockers.get(gid);
    this.#node.world.count(effect.type);
    switch (effect.type) {
      case 'claim-expired':
        return;
      case 'claim-notice':
        if (locker !== undefined && effect.notice.type === 'granted') locker.hasLease = effect.notice.isHeld;
        if (locker?.isQueued === true) throw new Violation('migration', `${gid} is recalled in a lock queue`);
        if (locker !== undefined && effect.notice.type === 'step-back') this.#later(1, () => this.#stepBack(locker));
        return this.#listeners.get(gid)?.(effect.notice);
      case 'lease-granted':
        if (locker?.isRepeated === true && !effect.isHeld)
          throw new Violation('lease starvation', `${gid} has waited for the lease in vain`);
        if (locker !== undefined) locker.hasLease = effect.isHeld;
        return this.#later(0.05, () => this.#waiting.get(gid)?.());
      case 'lease-contested':
        return this.#later(2, () => {
          if (locker !== undefined) locker.isQueued = false;
          this.#node.feed({ type: 'lease-suspend', gid });
        });
      case 'lease-revoked':
        if (locker?.isQueued === true) throw new Violation('migration', `${gid} has lost the lease in a lock queue`);
        if (locker !== undefined) locker.hasLease = false;
        return;
      case 'list-locks':
        return this.#later(2, () => this.#list(gid));
      case 'hold-locks':
        this.#standIns.add(gid);
        return this.#hold(gid, new TextDecoder().decode(effect.locks).split(' '));
      case 'drop-locks':
        this.#standIns.delete(gid);
        return this.#later(2, () => this.#release(gid));
      case 'lease-deadlock':
        if (locker !== undefined) this.#later(0.5, () => this.#end(locker));
    }
  }

  #list(gid: Gid): void {
    const keys = [...this.#rows].filter(([, owner]) => owner === gid).map(([key]) => key);
    const old = keys.filter((key) => !isNew(key));
    const records = old.length === 0 ? undefined : new TextEncoder().encode(old.join(' '));
    const removedFrom = keys.some((key) => key.startsWith('deleted')) ? [TABLE] : undefined;
    const list = { records, removedFrom, written: keys.some(isNew) ? [TABLE] : [], whole: [] };
    this.#node.feed({ type: 'locks-listed', gid, database: DATABASE, backend: 0, list });
  }

  /** Locks rows for a stand-in. Like apply-session.ts, waits for a locked row and fails after a timeout. */
  #hold(gid: Gid, keys: readonly string[], left = this.#node.world.settings.lease.patience): void {
    this.#later(2, () => {
      const isFree = keys.every((key) => (this.#rows.get(key) ?? gid) === gid);
      const isWanted = this.canStandIn && this.#standIns.has(gid);
      if (isWanted && !isFree && left > 0) return this.#hold(gid, keys, left - 2);
      if (isWanted && isFree) for (const key of keys) this.#rows.set(key, gid);
      this.#node.feed({ type: 'locks-held', gid, isHeld: isWanted && isFree });
    });
  }

  #later(delay: number, act: () => void): void {
    this.#node.world.loop.in(this.#node.process, delay, act);
  }
}
