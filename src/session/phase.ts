import type { PendingCommit } from '../ports/commits.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Gid } from '../runtime/ids.ts';

interface Loss {
  readonly error: PgError;
  /** True if the client has been sent the error, and has not tried ROLLBACK TO SAVEPOINT since. */
  isReported: boolean;
}

/**
 * ```
 * normal ──beginCommit──▶ committing ──endCommit──▶ normal
 * normal ──abort──▶ aborted ──abortEnded──▶ normal                                       (an implicit transaction)
 *                   aborted ──beginReplacement──▶ replacing ──blockReplaced──▶ doomed    (a client's block)
 * doomed ──blockEnded──▶ normal
 * ```
 */
type Phase =
  /** The proxy is neither committing nor aborting the transaction. Only in this phase can a conflict abort it. */
  | { readonly type: 'normal' }
  /** The transaction has lost a conflict, and holds its locks until the session has rolled it back. */
  | { readonly type: 'aborted'; readonly loss: Loss }
  /**
   * The session is rolling back after a lost conflict. It then sends BEGIN, because the client believes that its
   * transaction block is still open.
   */
  | { readonly type: 'replacing'; readonly loss: Loss }
  /**
   * The transaction was rolled back after a lost conflict, and an empty transaction block has taken its place. The
   * proxy fails that block only when the client executes a statement. Until then a Parse must succeed: on a single
   * server it never fails from a conflict, and some drivers treat its failure as permanent.
   */
  | { readonly type: 'doomed'; readonly loss: Loss; hasFailed: boolean }
  /**
   * The commit has begun. Only the coordinator can decide the outcome, and the session must stay open until that
   * decision.
   */
  | { readonly type: 'committing'; pending: PendingCommit | undefined; unprepared: Gid | undefined };

const NORMAL: Phase = { type: 'normal' };

/**
 * The phase of the client's transaction. It is not part of `Transaction`, because a lost conflict must be remembered
 * after the rollback. A transition that is called in the wrong phase does nothing; only `beginCommit` throws.
 */
export class TransactionPhase {
  #phase = NORMAL;

  get isNormal(): boolean {
    return this.#phase.type === 'normal';
  }

  /** This is a method and not a getter, because TypeScript assumes that a property keeps its value across `yield`. */
  isAborted(): boolean {
    return this.#phase.type === 'aborted';
  }

  /** The conflict that the transaction has lost, if the transaction has yet to be rolled back. */
  get aborted(): Readonly<Loss> | undefined {
    return this.#phase.type === 'aborted' ? this.#phase.loss : undefined;
  }

  /**
   * The conflict that the transaction has lost. Defined only after the proxy has rolled the transaction back and opened
   * an empty transaction block in its place.
   */
  get doomed(): Readonly<Loss> | undefined {
    return this.#phase.type === 'doomed' ? this.#phase.loss : undefined;
  }

  /**
   * True if the proxy has opened an empty transaction block after a lost conflict, and has yet to put that block into
   * the failed state. That must happen before the client's next statement runs.
   */
  get mustFailBlock(): boolean {
    return this.#phase.type === 'doomed' && !this.#phase.hasFailed;
  }

  get isCommitting(): boolean {
    return this.#phase.type === 'committing';
  }

  /** The gid of a transaction that stays open and unprepared while it commits. */
  get unprepared(): Gid | undefined {
    return this.#phase.type === 'committing' ? this.#phase.unprepared : undefined;
  }

  abort(error: PgError, { isReported }: Pick<Loss, 'isReported'>): void {
    if (this.isNormal) this.#phase = { type: 'aborted', loss: { error, isReported } };
  }

  /** Returns the error of an aborted transaction, which the caller must send to the client. */
  reportAbort(): PgError | undefined {
    if (this.#phase.type !== 'aborted') return undefined;
    this.#phase.loss.isReported = true;
    return this.#phase.loss.error;
  }

  /** Returns from `aborted` to `normal`. Called when no transaction is left to roll back. */
  abortEnded(): void {
    if (this.isAborted()) this.#phase = NORMAL;
  }

  beginReplacement(): void {
    if (this.#phase.type === 'aborted') this.#phase = { type: 'replacing', loss: this.#phase.loss };
  }

  blockReplaced(): void {
    if (this.#phase.type === 'replacing') this.#phase = { type: 'doomed', loss: this.#phase.loss, hasFailed: false };
  }

  blockFailed(): void {
    if (this.#phase.type === 'doomed') this.#phase.hasFailed = true;
  }

  /**
   * Returns the error of a lost conflict, if the client must get it in place of the server's error `sqlstate`. The
   * proxy has replaced the losing transaction with an empty one, so the server can report only the symptoms: a failed
   * transaction (25P02) or a missing savepoint (3B001).
   */
  reportDoomed(sqlstate: string): PgError | undefined {
    if (this.#phase.type !== 'doomed') return undefined;
    const { loss } = this.#phase;
    const lacksSavepoint = sqlstate === '3B001';
    if (!lacksSavepoint && (sqlstate !== '25P02' || loss.isReported)) return undefined;
    // If a savepoint is missing, the error answers a ROLLBACK TO SAVEPOINT, whose failure the client may ignore. So
    // leave the conflict marked as unreported. The client then gets the error again, at COMMIT at the latest.
    loss.isReported = !lacksSavepoint;
    return loss.error;
  }

  blockEnded(): void {
    if (this.#phase.type === 'doomed') this.#phase = NORMAL;
  }

  /**
   * Throws unless the phase is `normal`. Only the session's coroutines call this, and `Session` catches their
   * exceptions, so the process survives.
   */
  beginCommit(): void {
    if (!this.isNormal) throw new Error(`cannot commit a transaction in phase "${this.#phase.type}"`);
    this.#phase = { type: 'committing', pending: undefined, unprepared: undefined };
  }

  staysUnprepared(gid: Gid): void {
    if (this.#phase.type === 'committing') this.#phase.unprepared = gid;
  }

  handedToCoordinator(pending: PendingCommit): void {
    if (this.#phase.type === 'committing') this.#phase.pending = pending;
  }

  /**
   * Asks the coordinator to abort the commit with this error. The coordinator does so only if the transaction's replay
   * on another node is waiting for a table lock.
   */
  interruptCommit(error: PgError): void {
    if (this.#phase.type === 'committing') this.#phase.pending?.interrupt(error);
  }

  endCommit(): void {
    if (this.isCommitting) this.#phase = NORMAL;
  }
}
