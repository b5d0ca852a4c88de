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
  /** The arbiter must be told. */
  readonly changed: (gid: Gid) => void;
  readonly emit: (effect: ClaimEffect) => void;
}

/**
 * What the transaction's session may do. The arbiter sees only the resulting `ClaimStage`.
 *
 *     active ──recall──▶ recalled ──grant──▶ active;  both ──▶ committing
 */
type Phase =
  /** Statements within the granted scopes run without a request. */
  | { readonly name: 'active' }
  /** The session reports its running statements, and asks again for later ones. */
  | { readonly name: 'recalled' }
  /** Final. The replays take the locks, so rulings are answered without the session and without stand-ins. */
  | { readonly name: 'committing'; readonly isRecalled: boolean };

/** The ruling `share` starts to create stand-ins, and `onShared` returns to `idle`. `since` is the last transition. */
type Sharing =
  | { readonly name: 'idle'; readonly since: number }
  /**
   * `current` becomes `outdated` when a statement begins or ends meanwhile, so a `current` claim is never `exclusive`.
   * `kept`: the scopes in which the transaction may take locks that the list lacks.
   */
  | { readonly name: 'current' | 'outdated'; readonly since: number; readonly kept: readonly Scope[] };

/** none ──▶ polling ◀──▶ queued ──recall──▶ leaving ──▶ polling. Suspension or stand-ins return it to `none`. */
type Migration =
  | 'none'
  /** The transaction is about to lock tables, and polls for their users. */
  | 'polling'
  /** It waits in a lock queue of its server. */
  | 'queued'
  /** Its session has been asked to leave that queue. */
  | 'leaving';

/** The claim of one of this node's transactions, between its session and the arbiter. */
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

  /** True if the arbiter has asked for it since its last grant. */
  get isContested(): boolean {
    return this.#isRecalled || this.#migration === 'leaving';
  }

  /** True if it is no migration that has its scope or waits for it. */
  get isAway(): boolean {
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

  /** Stand-ins replace only the scopes in which the transaction can take no further locks. */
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
        // A report that has crossed a grant lacks its statement.
        if (step.granted !== this.#granted || this.#phase.name === 'committing') return;
        if (this.#sharing.name === 'current') this.#sharing = { ...this.#sharing, name: 'outdated' };
        return this.#change({ running: step.scopes, standIns: 'none' });
    }
  }

  onRuling({ type, request, blockers = [] }: Ruling, now: number): void {
    if (type === 'recall' || type === 'share') return this.#onOrder(type, now);
    if (request !== this.claim.request || this.claim.wanted === undefined) return;
    this.blockers = blockers;
    if (type === 'grant') this.admit(true, now);
    if (type !== 'refuse') return;
    this.#change({ wanted: undefined });
    this.#notify({ type: 'refused', request, table: blockers.at(0)?.table ?? '' });
  }

  /** Lets the waiting statement run. `isHeld` is false if no arbiter has agreed. */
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

  #onOrder(order: 'recall' | 'share', now: number): void {
    const { gid, held, running, standIns } = this.claim;
    // Its replays take the locks.
    if (this.#phase.name === 'committing') return this.#change({ running: held, standIns: 'current' });
    // The arbiter repeats its order when the migration has left the queue.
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

  /** The stand-ins replace its scopes, as far as they can. `unlisted` is undefined if some member has none. */
  onShared(unlisted: UnlistedLocks | undefined, now: number): void {
    const sharing = this.#sharing;
    this.#sharing = { name: 'idle', since: now };
    if (sharing.name === 'idle') return;
    if (this.#phase.name === 'committing') return this.#onOrder('share', now);
    if (unlisted === undefined) return this.#change({ standIns: sharing.name === 'current' ? 'failed' : 'none' });
    const lasts = ({ table, mode }: Scope): boolean =>
      (mode === 'key' ? unlisted.written : unlisted.whole).includes(table);
    const held = withScopes(this.claim.held.filter(lasts), sharing.kept);
    this.#change({ held, standIns: sharing.name === 'current' ? 'current' : 'none', isLong: true });
  }

  /** A list of locks that takes `timeout` milliseconds counts as failed for now. A failure is forgotten as late. */
  tick(now: number, timeout: number): void {
    if (now - this.#sharing.since < timeout) return;
    const stage = stageOf(this.claim);
    if (this.#sharing.name === 'idle') {
      if (stage === 'unshared') this.#change({ standIns: 'none' });
    } else if (stage === 'reported') this.#change({ standIns: 'failed' });
  }

  /** A replay has met one of its locks, which a statement must have taken after the last list. */
  blocksReplay(): void {
    if (stageOf(this.claim) === 'shared' && this.#phase.name !== 'committing') this.#change({ standIns: 'none' });
  }

  committing(now: number): void {
    this.#phase = { name: 'committing', isRecalled: this.#isRecalled };
    this.times.active = now;
    if (this.#isRecalled) this.#onOrder('recall', now);
  }

  /** Its replay waits for a session, which no search for deadlocks sees. So nobody may wait for it without a limit. */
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
