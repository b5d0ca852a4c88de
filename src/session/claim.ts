import type { ClaimHandle, ClaimNotice, Claims, LeaseRequest } from '../ports/lease.ts';
import { covers, isKnownKey, missingScopes, withScopes, type Equality, type Scope } from '../sql/core/scopes.ts';

/**
 * The maximum number of savepoints that the proxy sets for a transaction's statements. Beyond 64 subtransactions, every
 * snapshot on the server becomes slower. The limit also keeps a statement from stepping back forever.
 */
const MAX_ATTEMPTS = 48;

export type StepBack = Extract<ClaimNotice, { type: 'step-back' }>;

const joined = (scopes: readonly Scope[], added: readonly Scope[]): readonly Scope[] =>
  withScopes(scopes, missingScopes(scopes, added));

const rowOf = ({ table, equalities }: Scope): string => JSON.stringify([table, equalities]);

/**
 * The session's side of a claim: the scopes of the write lease that its transaction has or waits for. See
 * docs/internals/lease.md.
 */
export class SessionClaim {
  /** The scopes in which FETCH or COMMIT may take locks. */
  deferred: readonly Scope[] = [];
  /** Set if a statement with NOWAIT was refused its scopes: the table to name in the error. */
  refusedTable: string | undefined;
  /** If the refusal is the answer to a `removalCheck` instead: the scopes that were checked. */
  refusedKeys: readonly Scope[] = [];
  /** True while a statement that has already waited for removed keys requests its scopes. */
  skipsRemovalCheck = false;
  readonly #handle: ClaimHandle;
  readonly #wake: () => void;
  /** The granted scopes, in which statements may take locks without a new request. */
  #held: readonly Scope[] = [];
  #wanted: readonly Scope[] | undefined;
  #running: readonly Scope[] = [];
  /**
   * For each row that a statement selected by one unique key, the values of its other unique keys. The last lookup is
   * cached, because the next statements often use the same rows.
   */
  #otherKeys: ReadonlyMap<string, readonly Equality[]> | undefined;
  /** The granted scopes in which the arbiter expects a lock wait. */
  #contended: readonly Scope[] = [];
  /** The scopes of the latest statement. */
  #latest: readonly Scope[] = [];
  #attempts = 0;
  /** The running statement, if it can step back. */
  #attempt: { stepBack?: StepBack } | undefined;
  #requests = 0;
  #granted = 0;
  #isRecalled = false;
  #isAsking = false;
  #isRollingBack = false;

  constructor(claims: Pick<Claims, 'open'>, transaction: LeaseRequest, wake: () => void) {
    this.#handle = claims.open(transaction, (notice) => this.#onNotice(notice));
    this.#wake = wake;
  }

  get isWaiting(): boolean {
    return this.#wanted !== undefined;
  }

  /** True if no request of this claim has been granted yet. */
  get isNew(): boolean {
    return this.#granted === 0;
  }

  get isRecalled(): boolean {
    return this.#isRecalled;
  }

  /** True if a statement since the last `statementsEnded` has needed the whole database. */
  get runsUnbounded(): boolean {
    return this.#running.some(({ mode }) => mode === 'any');
  }

  /**
   * Returns true if a statement with these scopes may run now. Otherwise requests the missing scopes, and wakes the
   * session when the answer arrives.
   */
  take(scopes: readonly Scope[], onAsk?: (missing: readonly Scope[]) => void): boolean {
    while (!this.isWaiting && this.refusedTable === undefined) {
      const missing = missingScopes(this.#held, scopes);
      if (missing.length === 0) {
        const deferred = scopes.filter(({ isDeferred }) => isDeferred === true);
        this.deferred = joined(this.deferred, deferred);
        this.#running = joined(this.#running, scopes);
        this.#latest = scopes;
        return true;
      }
      if (!this.skipsRemovalCheck) onAsk?.(missing);
      this.#ask(this.#withRemovalCheck(missing));
    }
    return false;
  }

  #withRemovalCheck(scopes: readonly Scope[]): readonly Scope[] {
    if (this.skipsRemovalCheck || !scopes.some(isKnownKey)) return scopes;
    // With NOWAIT, a refusal would be ambiguous.
    if (scopes.some(({ policy }) => policy === 'nowait')) return scopes;
    return scopes.map((scope) => (isKnownKey(scope) ? { ...scope, removalCheck: 'before grant' } : scope));
  }

  /**
   * Asks to be woken when every transaction of another node that may have removed these rows has ended or has
   * stand-ins. In the second case, `refusedTable` is then not empty. The claim gains no scope.
   */
  askAboutRemovals(rows: readonly Scope[]): void {
    this.#ask(rows.map((scope) => ({ ...scope, removalCheck: 'after wait' })));
  }

  #ask(missing: readonly Scope[]): void {
    const scopes = missing.map((scope) => {
      const otherKeys = scope.mode === 'key' ? undefined : this.#otherKeys?.get(rowOf(scope));
      return otherKeys === undefined ? scope : { ...scope, otherKeys };
    });
    this.#wanted = scopes;
    this.#isAsking = true;
    this.#handle.step({ type: 'ask', request: ++this.#requests, scopes });
    this.#isAsking = false;
  }

  /**
   * The requested scopes whose `otherKeys` have not been looked up. For a row that was selected by one unique key,
   * `otherKeys` are the values of its other unique keys.
   */
  get scopesWithoutKeys(): readonly Scope[] {
    return this.#wanted?.filter(({ otherKeys }) => otherKeys === undefined) ?? [];
  }

  /**
   * Adds `otherKeys` to the scopes of the pending request, and sends the request again. For a row that was selected by
   * one unique key, such as its ID, `found` has the values of its other unique keys, such as its email address.
   */
  refine(found: readonly (readonly [Scope, readonly Equality[]])[]): void {
    if (found.length === 0) return;
    this.#otherKeys = new Map(found.map(([scope, keys]) => [rowOf(scope), keys]));
    if (this.#wanted !== undefined) this.#ask(this.#wanted);
  }

  /** Called before ROLLBACK TO SAVEPOINT is sent. `statementsEnded` reports it, because the locks are then free. */
  willRollBack(): void {
    this.#isRollingBack = true;
  }

  /** Records that the running statements have finished. A recalled claim reports this to the arbiter. */
  statementsEnded(): void {
    if (this.#isRollingBack) {
      this.#isRollingBack = false;
      this.#handle.step({ type: 'rolled-back' });
    }
    if (this.#running.length === 0) return;
    this.#running = this.#latest = [];
    if (this.#isRecalled) this.#report();
  }

  /** Whether the latest statement should run under a savepoint, so that it can step back. */
  get isContended(): boolean {
    if (this.#contended.length === 0 || this.#attempts >= MAX_ATTEMPTS) return false;
    return this.#latest.some((scope) => scope.mode !== 'use' && this.#contended.some((one) => covers(one, scope)));
  }

  /** Whether any statement has run under the proxy's savepoint. */
  get hasUsedSavepoint(): boolean {
    return this.#attempts > 0;
  }

  /** Set once the running attempt should step back. */
  get stepBack(): StepBack | undefined {
    return this.#attempt?.stepBack;
  }

  /** Reports that the waiting statement is able to step back, which lets it pass a blocked statement sooner. */
  offerStepBack(): void {
    if (this.isWaiting && this.#attempts < MAX_ATTEMPTS) this.#handle.step({ type: 'can-step-back' });
  }

  /** Reports that the latest statement runs under a savepoint. */
  beginAttempt(): void {
    this.#attempt = {};
    this.#handle.step({ type: 'attempt', serial: ++this.#attempts, scopes: this.#latest });
  }

  /** Reports that the statement will not step back. Idempotent. */
  endAttempt(): void {
    if (this.#attempt === undefined) return;
    this.#attempt = undefined;
    this.#handle.step({ type: 'attempt-ended' });
  }

  /** Reports that the attempt has been rolled back, and requests its scopes again. */
  steppedBack({ awaited }: StepBack): void {
    this.#attempt = undefined;
    this.#running = [];
    this.#onRecall();
    this.#handle.step({ type: 'attempt-ended', awaited });
    this.#ask(this.#withRemovalCheck(missingScopes([], this.#latest)));
  }

  hurry(): void {
    this.#handle.step({ type: 'hurry' });
  }

  /** Withdraws the pending request, because the waiting statement will not run. */
  withdraw(): void {
    const { isWaiting } = this;
    this.#wanted = this.refusedTable = undefined;
    if (isWaiting) this.#handle.step({ type: 'withdraw' });
  }

  end(): void {
    // Clear the state that could lead to another call of `#handle.step`, because that call would reopen the claim.
    this.#isRecalled = this.#isRollingBack = false;
    this.#wanted = this.#attempt = undefined;
    this.#contended = [];
    this.#handle.end();
  }

  #report(): void {
    this.#handle.step({ type: 'running', granted: this.#granted, scopes: this.#running });
  }

  #onRecall(): void {
    this.#held = [];
    this.#isRecalled = true;
    this.#report();
  }

  #onNotice(notice: ClaimNotice): void {
    if (notice.type === 'recalled') return this.#onRecall();
    if (notice.type === 'step-back') {
      if (this.#attempt === undefined || notice.serial !== this.#attempts) return;
      this.#attempt.stepBack = notice;
      return this.#wake();
    }
    if (notice.type === 'granted') [this.#granted, this.#isRecalled] = [notice.request, false];
    if (notice.request !== this.#requests || this.#wanted === undefined) return;
    if (this.#held.length === 0) this.#contended = [];
    if (notice.type === 'granted' && notice.isContended === true)
      this.#contended = joined(this.#contended, this.#wanted);
    if (notice.type === 'granted') this.#held = withScopes(this.#held, this.#wanted);
    else {
      this.refusedTable = notice.table;
      this.refusedKeys = this.#wanted.filter(({ removalCheck }) => removalCheck !== undefined);
    }
    this.#wanted = undefined;
    if (!this.#isAsking) this.#wake();
  }
}
