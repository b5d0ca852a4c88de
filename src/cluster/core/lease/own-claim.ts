import type { ClaimNotice, ClaimStep, LeaseRequest } from '../../../ports/lease.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { withScopes, type Scope } from '../../../sql/core/scopes.ts';
import { invariant } from './invariant.ts';
import type { UnlistedLocks } from './long-transactions.ts';
import { grant, stageOf, type Blocker, type Claim, type ClaimTimes, type Ruling } from './claim.ts';

export type ClaimEffect =
  | { readonly type: 'claim-notice'; readonly gid: Gid; readonly notice: ClaimNotice }
  | { readonly type: 'claim-expired'; readonly gid: Gid; readonly silent: 'proxy' | 'server' }
  | { readonly type: 'lease-contested'; readonly gid: Gid };

export interface OwnClaimView {
  /** Starts to lock the transaction's rows and tables on the other members. The answer is `onShared`. */
  readonly shareLocks: (gid: Gid) => void;
  /** Marks the claim for the next report to the arbiter. */
  readonly changed: (gid: Gid) => void;
  readonly emit: (effect: ClaimEffect) => void;
}

/**
 * The phase determines what the transaction's session may do. The arbiter sees only the resulting `ClaimStage`.
 *
 *     active ──recall──▶ recalled ──grant──▶ active;  both ──▶ committing
 */
type Phase =
  /** Statements within the granted scopes run without a request. */
  | { readonly name: 'active' }
  /** The session reports its running statements, and asks again for later ones. */
  | { readonly name: 'recalled' }
  /** The final phase. The replays take the locks on the peers, so a ruling needs neither the session nor stand-ins. */
  | { readonly name: 'committing'; readonly isRecalled: boolean };

/**
 * The progress of creating stand-ins. The ruling `share` leaves the state `idle`, and `onShared` returns to it. `since`
 * is the time at which either last happened.
 */
type Sharing =
  | { readonly name: 'idle'; readonly since: number }
  /**
   * The locks are being copied to the peers. `current` becomes `outdated` if a statement begins or ends meanwhile, so
   * the state is never `current` in the stage `exclusive`. `kept` has the scopes in which the transaction may take
   * locks that the copy lacks.
   */
  | { readonly name: 'current' | 'outdated'; readonly since: number; readonly kept: readonly Scope[] };

/**
 * The state of the transaction's migration. `suspend` and the ruling `share` reset the state to `none`.
 *
 *     none ──▶ polling ◀──▶ queued ──recall──▶ leaving ──▶ polling
 */
type Migration =
  | 'none'
  /** The transaction is about to lock tables, and polls for their users. */
  | 'polling'
  /** The migration waits in a lock queue of its server. */
  | 'queued'
  /** The migration's session has been asked to leave the lock queue. */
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

  /** Whether the transaction neither waits for scopes nor is a migration that holds its scope. */
  get isInactive(): boolean {
    return this.#migration === 'none' && this.claim.wanted === undefined;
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
   * Asserts that stand-ins count only while the running statements are known. Stand-ins can replace only the scopes in
   * which the transaction takes no further locks.
   */
  #assertStage(): void {
    if (this.claim.running !== undefined) return;
    invariant(this.claim.standIns === 'none', 'stand-ins count only while the running statements are known');
    invariant(this.#sharing.name !== 'current', 'a grant outdates the list of locks in progress');
  }

  #notify(notice: ClaimNotice): void {
    this.#view.emit({ type: 'claim-notice', gid: this.claim.gid, notice });
  }

  onStep(step: ClaimStep, now: number): void {
    switch (step.type) {
      case 'ask':
        this.times.asked = now;
        this.blockers = [];
        return this.#change({ request: step.request, wanted: step.scopes, isUrgent: false });
      case 'hurry':
        return this.#change({ isUrgent: true });
      case 'withdraw':
        return this.#change({ wanted: undefined });
      case 'running':
        // Ignore a report that the session sent before it received the latest grant: it lacks the granted statement.
        if (step.granted !== this.#granted || this.#phase.name === 'committing') return;
        if (this.#sharing.name === 'current') this.#sharing = { ...this.#sharing, name: 'outdated' };
        return this.#change({ running: step.scopes, standIns: 'none' });
    }
  }

  onRuling({ type, request, blockers = [] }: Ruling, now: number): void {
    if (type === 'recall' || type === 'share') return this.#onRecallOrShare(type, now);
    if (request !== this.claim.request || this.claim.wanted === undefined) return;
    this.blockers = blockers;
    if (type === 'grant') this.admit(true, now);
    if (type !== 'refuse') return;
    this.#change({ wanted: undefined });
    this.#notify({ type: 'refused', request, table: blockers.at(0)?.table ?? '' });
  }

  /** Lets the waiting statement run. `isHeld` is false if the statement proceeds without a grant from the arbiter. */
  admit(isHeld: boolean, now: number): void {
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
    this.#notify({ type: 'granted', request, isHeld });
  }

  #onRecallOrShare(order: 'recall' | 'share', now: number): void {
    const { gid, held, running, standIns } = this.claim;
    // A committing transaction needs no stand-ins, because its replays take the locks on the peers.
    if (this.#phase.name === 'committing') return this.#change({ running: held, standIns: 'current' });
    // The ruling can be ignored, because the arbiter repeats it after the migration has left the lock queue.
    if (this.#migration === 'leaving') return;
    if (this.#migration === 'queued') {
      this.#migration = 'leaving';
      this.#view.emit({ type: 'lease-contested', gid });
    } else if (order === 'recall' && this.#phase.name === 'active') {
      this.#phase = { name: 'recalled' };
      this.#notify({ type: 'recalled' });
    } else if (order === 'share' && running !== undefined && standIns === 'none' && this.#sharing.name === 'idle') {
      this.#sharing = { name: 'current', since: now, kept: running };
      this.#migration = 'none';
      this.#view.shareLocks(gid);
    }
  }

  /**
   * Called when the attempt to create stand-ins has ended. Shrinks the claim to the scopes that they cannot replace.
   * `unlisted` is undefined if some member has not taken the locks.
   */
  onShared(unlisted: UnlistedLocks | undefined, now: number): void {
    const sharing = this.#sharing;
    this.#sharing = { name: 'idle', since: now };
    if (sharing.name === 'idle') return;
    if (this.#phase.name === 'committing') return this.#onRecallOrShare('share', now);
    if (unlisted === undefined) return this.#change({ standIns: sharing.name === 'current' ? 'failed' : 'none' });
    const lasts = ({ table, mode }: Scope): boolean =>
      (mode === 'key' ? unlisted.written : unlisted.whole).includes(table);
    const held = withScopes(this.claim.held.filter(lasts), sharing.kept);
    this.#change({ held, standIns: sharing.name === 'current' ? 'current' : 'none', isLong: true });
  }

  /**
   * Reports the stand-ins as failed while their creation takes longer than `timeout` milliseconds. Clears a failure
   * `timeout` after the attempt has ended, so that the arbiter can request them again.
   */
  tick(now: number, timeout: number): void {
    if (now - this.#sharing.since < timeout) return;
    const stage = stageOf(this.claim);
    if (this.#sharing.name === 'idle') {
      if (stage === 'unshared') this.#change({ standIns: 'none' });
    } else if (stage === 'reported') this.#change({ standIns: 'failed' });
  }

  /**
   * Called when a lock of the transaction blocks a replay. The lock must have been taken after the last list of locks,
   * so the stand-ins are outdated.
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
   * Called when the transaction's replay waits for a client's session on a peer. Deadlock detection does not see that
   * wait, so the scopes become inexact, which puts a time limit on other transactions' waits for them.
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
