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
  /** PostgreSQL's transaction status is the whole truth. Only in this phase can a conflict abort the transaction. */
  | { readonly type: 'normal' }
  /** The transaction has lost a conflict, and holds its locks until the session has rolled it back. */
  | { readonly type: 'aborted'; readonly loss: Loss }
  /** The session is rolling it back and beginning an empty block, because the client still expects to be in one. */
  | { readonly type: 'replacing'; readonly loss: Loss }
  /**
   * The backend is in that empty block. The block fails only when the client runs a statement: on one server a Parse
   * loses no conflict, and some drivers treat its failure as final.
   */
  | { readonly type: 'doomed'; readonly loss: Loss; hasFailed: boolean }
  /** Only the coordinator decides the outcome, and the session must not end before it is known. */
  | { readonly type: 'committing'; pending: PendingCommit | undefined; unprepared: Gid | undefined };

const NORMAL: Phase = { type: 'normal' };

/**
 * The phase of the client's transaction. It is not part of `Transaction`, because a lost conflict outlasts the
 * rollback. An event has no effect in a phase that it does not apply to, except that `beginCommit` throws.
 */
export class TransactionPhase {
  #phase = NORMAL;

  get isNormal(): boolean {
    return this.#phase.type === 'normal';
  }

  /** A method, because the compiler would assume that a property keeps its value across `yield`. */
  isAborted(): boolean {
    return this.#phase.type === 'aborted';
  }

  /** The lost conflict, until its rollback. */
  get aborted(): Readonly<Loss> | undefined {
    return this.#phase.type === 'aborted' ? this.#phase.loss : undefined;
  }

  /** The lost conflict, after its rollback. */
  get doomed(): Readonly<Loss> | undefined {
    return this.#phase.type === 'doomed' ? this.#phase.loss : undefined;
  }

  /** True if the block must fail before the client's next statement runs. */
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

  /** Nothing is left to roll back. */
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

  /** Returns the conflict's error, if the client must get it in place of this error of a doomed block. */
  reportDoomed(sqlstate: string): PgError | undefined {
    if (this.#phase.type !== 'doomed') return undefined;
    const { loss } = this.#phase;
    const lacksSavepoint = sqlstate === '3B001';
    if (!lacksSavepoint && (sqlstate !== '25P02' || loss.isReported)) return undefined;
    // A client may continue as if ROLLBACK TO SAVEPOINT had worked. It gets the error again, at COMMIT at the latest.
    loss.isReported = !lacksSavepoint;
    return loss.error;
  }

  blockEnded(): void {
    if (this.#phase.type === 'doomed') this.#phase = NORMAL;
  }

  /** Only procedures call this, so the exception ends the session and not the process. */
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

  /** The coordinator rolls the transaction back only if its replay waits for a table lock. */
  interruptCommit(error: PgError): void {
    if (this.#phase.type === 'committing') this.#phase.pending?.interrupt(error);
  }

  endCommit(): void {
    if (this.isCommitting) this.#phase = NORMAL;
  }
}
