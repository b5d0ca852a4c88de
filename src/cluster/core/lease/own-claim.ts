import type { LeaseSettings } from '../../../commit/core/lease-times.ts';
import type { ClaimNotice, ClaimStep, Contention, LeaseRequest } from '../../../ports/lease.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { missingScopes, withScopes, type Scope } from '../../../sql/core/scopes.ts';
import { Attempt, type LockWaits } from './attempt.ts';
import { invariant } from './invariant.ts';
import type { UnlistedLocks } from './long-transactions.ts';
import { grant, stageOf, type Blocker, type Claim, type ClaimTimes, type Ruling } from './claim.ts';

export type ClaimEffect =
  | { readonly type: 'claim-notice'; readonly gid: Gid; readonly notice: ClaimNotice }
  | { readonly type: 'claim-expired'; readonly gid: Gid; readonly silent: 'proxy' | 'server' }
  | { readonly type: 'lease-contested'; readonly gid: Gid };

export interface OwnClaimView {
  /** Starts to lock the transaction's rows and tables on the other members. The result is reported to `onShared`. */
  readonly shareLocks: (gid: Gid) => void;
  /** Marks the claim for the next report to the arbiter. */
  readonly changed: (gid: Gid) => void;
  readonly emit: (effect: ClaimEffect) => void;
}

/**
 * The phase determines what the transaction's session may do. It is local state, and is not sent to the arbiter.
 *
 *     active ──recall──▶ recalled ──grant──▶ active;  both ──▶ committing
 */
type Phase =
  /** Statements within the granted scopes run without asking the arbiter. */
  | { readonly name: 'active' }
  /** The session reports its running statements, and must request scopes again for each new statement. */
  | { readonly name: 'recalled' }
  /**
   * The final phase. Each peer takes the transaction's locks when it replays the transaction, so no stand-ins are
   * needed. A recall is therefore answered at once, without asking the session.
   */
  | { readonly name: 'committing'; readonly isRecalled: boolean };

/**
 * The progress of an attempt to create stand-ins. An attempt begins with the arbiter's order `share`, and ends with
 * `onShared`. `since` is when the attempt began or, in the state `idle`, when the last attempt ended.
 */
type Sharing =
  | { readonly name: 'idle'; readonly since: number }
  /**
   * The transaction's locks are being copied to the peers.
   *
   * - The copy becomes `outdated` if a statement begins or ends meanwhile. Every new grant lets a statement begin.
   * - `kept` has the scopes that must stay in the claim, because running statements may take further locks in them.
   */
  | { readonly name: 'current' | 'outdated'; readonly since: number; readonly kept: readonly Scope[] };

/**
 * The state of the transaction's migration. It returns to `none` on `suspend`, or when the arbiter asks for stand-ins.
 *
 *     none ──▶ polling ◀──▶ queued ──recall──▶ leaving ──▶ polling
 */
type Migration =
  | 'none'
  /** The transaction is about to lock tables, and polls for other transactions that use them. */
  | 'polling'
  /** The migration waits for a table lock in the local PostgreSQL. */
  | 'queued'
  /** The session has been asked to cancel its wait for the table lock. */
  | 'leaving';

/** The claim of one local transaction. Combines the requests of its session with the rulings of the arbiter. */
export class OwnClaim {
  readonly claim: Claim;
  readonly times: ClaimTimes;
  blockers: readonly Blocker[] = [];
  readonly #view: OwnClaimView;
  /** The number of the last request that was granted. */
  #granted = 0;
  #phase: Phase = { name: 'active' };
  #sharing: Sharing = { name: 'idle', since: -Infinity };
  #migration: Migration = 'none';
  #attempt: Attempt | undefined;
  /** Whether the last grant has passed a running statement of another node. */
  #hasPassed = false;
  /** Whether an order for stand-ins may have been sent before the arbiter knew that the statement is blocked. */
  #isNewlyBlocked = false;

  constructor({ gid, database, backend }: LeaseRequest, view: OwnClaimView, now: number) {
    this.claim = {
      gid,
      database,
      backend,
      held: [],
      request: 0,
      wanted: undefined,
      running: undefined,
      standIns: 'none',
      isLong: false,
      isUrgent: false,
    };
    this.times = { began: now, asked: now, active: now };
    this.#view = view;
  }

  /** Whether the arbiter has recalled the claim since its last grant. */
  get isContested(): boolean {
    return this.#isRecalled || this.#migration === 'leaving';
  }

  /** Whether the transaction is neither waiting for scopes nor in the middle of a migration. */
  get isInactive(): boolean {
    return this.#migration === 'none' && this.claim.wanted === undefined;
  }

  /** The running statement, if it can step back. */
  get attempt(): Pick<Attempt, 'isSlow'> | undefined {
    return this.#attempt;
  }

  get #isRecalled(): boolean {
    return this.#phase.name === 'committing' ? this.#phase.isRecalled : this.#phase.name === 'recalled';
  }

  #change(change: Partial<Claim>): void {
    Object.assign(this.claim, change);
    this.#assertStage();
    this.#view.changed(this.claim.gid);
  }

  /**
   * Asserts that the claim reports stand-ins only while its running statements are known. Otherwise the transaction
   * could take new locks anywhere in its scopes, and the stand-ins would lack those locks.
   */
  #assertStage(): void {
    if (this.claim.running !== undefined) return;
    invariant(this.claim.standIns === 'none', 'stand-ins count only while the running statements are known');
    invariant(this.#sharing.name !== 'current', 'a grant outdates the list of locks in progress');
  }

  #notify(notice: ClaimNotice): void {
    this.#view.emit({ type: 'claim-notice', gid: this.claim.gid, notice });
  }

  onStep(step: Exclude<ClaimStep, { type: 'rolled-back' }>, now: number): void {
    switch (step.type) {
      case 'ask':
        this.times.asked = now;
        this.blockers = [];
        return this.#change({ request: step.request, wanted: step.scopes, isUrgent: false });
      case 'hurry':
        return this.#change({ isUrgent: true });
      case 'withdraw':
        return this.#endRequest();
      case 'can-step-back':
        if (this.claim.wanted === undefined) return;
        this.claim.canStepBack = true;
        // A report costs a message and a round, and most requests are granted before the arbiter lists any blocker.
        if (this.blockers.length > 0) this.#view.changed(this.claim.gid);
        return;
      case 'attempt':
        this.#attempt = new Attempt(this.claim.gid, step, now);
        return;
      case 'attempt-ended':
        return step.awaited === undefined ? this.#endAttempt() : this.#onSteppedBack(step.awaited);
      case 'running':
        // Ignore a report that was sent before the latest grant arrived, because it omits the statement just granted.
        if (step.granted !== this.#granted || this.#phase.name === 'committing') return;
        if (this.#sharing.name === 'current') this.#sharing = { ...this.#sharing, name: 'outdated' };
        return this.#change({ running: step.scopes, standIns: 'none' });
    }
  }

  #onSteppedBack(awaited: readonly Gid[]): void {
    const rolledBack = this.#attempt?.rolledBack ?? [];
    this.#endAttempt();
    this.#phase = { name: 'recalled' };
    this.#change({ awaited });
    for (const gid of rolledBack) this.onRollbackOf(gid);
  }

  /** Stops waiting for the end of a local transaction that may have released the wanted lock. */
  onRollbackOf(gid: Gid): void {
    this.#attempt?.onRollbackOf(gid);
    if (this.claim.awaited?.includes(gid) === true) this.#change({ awaited: undefined });
  }

  #endRequest(): void {
    this.#change({ wanted: undefined, awaited: undefined, canStepBack: undefined });
  }

  onWaits(waits: LockWaits, now: number, lease: LeaseSettings): void {
    const attempt = this.#attempt;
    if (attempt === undefined || attempt.isSteppingBack) return;
    const blockedIn = attempt.onWaits(waits, now, lease) ? attempt.scopes : undefined;
    if (blockedIn !== this.claim.blockedIn) {
      this.#isNewlyBlocked = blockedIn !== undefined;
      this.#change({ blockedIn });
    }
    if (this.#hasPassed) this.#stepBack(now);
  }

  #stepBack(now: number): void {
    const notice = this.#attempt?.stepBack(now);
    if (notice !== undefined) this.#notify(notice);
  }

  #endAttempt(): void {
    this.#attempt = undefined;
    this.#isNewlyBlocked = false;
    if (this.claim.blockedIn !== undefined) this.#change({ blockedIn: undefined });
  }

  onRuling({ type, request, blockers = [], contention }: Ruling, now: number): void {
    if (type === 'step-back') return this.#stepBack(now);
    if (type === 'recall' || type === 'share') return this.#onRecallOrShare(type, now);
    if (request !== this.claim.request || this.claim.wanted === undefined) return;
    if (type === 'wait' && this.blockers.length === 0 && this.claim.canStepBack === true)
      this.#view.changed(this.claim.gid);
    this.blockers = blockers;
    if (type === 'grant') this.admit(true, now, contention);
    if (type !== 'refuse') return;
    this.#endRequest();
    this.#notify({ type: 'refused', request, table: blockers.at(0)?.table ?? '' });
  }

  /** Lets the waiting statement run. `isHeld` is false if the statement proceeds without a grant from the arbiter. */
  admit(isHeld: boolean, now: number, contention?: Contention): void {
    const { wanted, request, gid } = this.claim;
    if (wanted === undefined) return;
    if (this.#sharing.name !== 'idle')
      this.#sharing = { ...this.#sharing, name: 'outdated', kept: withScopes(this.#sharing.kept, wanted) };
    grant(this.claim);
    this.#assertStage();
    this.#granted = request;
    this.#phase = this.#phase.name === 'committing' ? { name: 'committing', isRecalled: false } : { name: 'active' };
    this.times.active = now;
    if (!isHeld) this.#view.changed(gid);
    this.#hasPassed = contention === 'passed';
    const notice = { type: 'granted', request, isHeld } as const;
    this.#notify(contention === undefined ? notice : { ...notice, isContended: true });
  }

  #onRecallOrShare(order: 'recall' | 'share', now: number): void {
    const { gid, held, running, standIns } = this.claim;
    // A committing transaction needs no stand-ins, because its replays take the locks on the peers.
    if (this.#phase.name === 'committing') return this.#change({ running: held, standIns: 'current' });
    // The migration is still cancelling its wait for a table lock. The arbiter will repeat the order afterwards.
    if (this.#migration === 'leaving') return;
    if (this.#migration === 'queued') {
      this.#migration = 'leaving';
      this.#view.emit({ type: 'lease-contested', gid });
    } else if (order === 'recall' && this.#phase.name === 'active') {
      this.#phase = { name: 'recalled' };
      this.#notify({ type: 'recalled' });
    } else if (order === 'share' && running !== undefined && standIns === 'none' && this.#sharing.name === 'idle') {
      // Stand-ins would keep the locks that a statement releases by stepping back. A statement that has passed another
      // must step back nevertheless.
      if (this.#attempt?.defersStandIns === true) return;
      if (this.#isNewlyBlocked) {
        // Another report makes the arbiter decide again.
        this.#isNewlyBlocked = false;
        return this.#view.changed(gid);
      }
      if (!this.#hasPassed) this.#endAttempt();
      this.#sharing = { name: 'current', since: now, kept: running };
      this.#migration = 'none';
      this.#view.shareLocks(gid);
    }
  }

  /**
   * Called when the attempt to create stand-ins has ended. `unlisted` is undefined if it failed. On success, the claim
   * shrinks to what stand-ins cannot protect: running statements, new keys, and tables with too many locked rows. That
   * normally removes the conflict, so the arbiter grants the other node's request.
   */
  onShared(unlisted: UnlistedLocks | undefined, now: number): void {
    const sharing = this.#sharing;
    this.#sharing = { name: 'idle', since: now };
    if (sharing.name === 'idle') return;
    if (this.#phase.name === 'committing') return this.#onRecallOrShare('share', now);
    if (unlisted === undefined) return this.#change({ standIns: sharing.name === 'current' ? 'failed' : 'none' });
    this.claim.removedFrom = unlisted.removedFrom;
    const lasts = ({ table, mode }: Scope): boolean =>
      (mode === 'key' ? unlisted.written : unlisted.whole).includes(table);
    const { released = [] } = this.claim;
    this.claim.released = withScopes(released, missingScopes(released, this.claim.held));
    const held = withScopes(this.claim.held.filter(lasts), sharing.kept);
    this.#change({ held, standIns: sharing.name === 'current' ? 'current' : 'none', isLong: true });
  }

  /**
   * Applies two timeouts of `timeout` milliseconds each:
   *
   * - An attempt to create stand-ins that takes this long is reported as failed.
   * - This long after a failed attempt has ended, the failure is cleared, so that the arbiter can order another
   *   attempt.
   */
  tick(now: number, timeout: number): void {
    if (now - this.#sharing.since < timeout) return;
    const stage = stageOf(this.claim);
    if (this.#sharing.name === 'idle') {
      if (stage === 'unshared') this.#change({ standIns: 'none' });
    } else if (stage === 'reported') this.#change({ standIns: 'failed' });
  }

  /**
   * Called when a lock of this transaction blocks the replay of a peer's transaction. The stand-ins should have
   * prevented that, so they must predate the lock, and no longer count as current.
   */
  blocksReplay(): void {
    if (stageOf(this.claim) === 'shared' && this.#phase.name !== 'committing') this.#change({ standIns: 'none' });
  }

  committing(now: number): void {
    this.#phase = { name: 'committing', isRecalled: this.#isRecalled };
    this.times.active = now;
    if (this.#isRecalled) this.#onRecallOrShare('recall', now);
  }

  /**
   * Called when the transaction's replay waits for a client's session on a peer. If that session in turn waits for this
   * transaction's scopes, deadlock detection misses the cycle. So mark the scopes as inexact: a request waits only a
   * limited time for inexact scopes.
   */
  replayWaits(): void {
    const held = this.claim.held.map((scope) => ({ ...scope, isExact: false }));
    this.#change({ held, running: held, standIns: 'current' });
  }

  // ---- migrations (docs/internals/migrations.md)

  migrate(now: number): void {
    if (this.#migration === 'polling') return;
    this.#migration = 'polling';
    this.times.active = now;
    this.#change({ isLong: false });
  }

  setQueued(isQueued: boolean, now: number): void {
    if (!isQueued) {
      if (this.#migration !== 'none') this.migrate(now);
    } else if (this.#isRecalled) this.#view.emit({ type: 'lease-contested', gid: this.claim.gid });
    else {
      this.#migration = 'queued';
      this.#change({ isLong: true });
    }
  }

  suspend(): void {
    this.#migration = 'none';
    this.#change({ isLong: true });
  }
}
