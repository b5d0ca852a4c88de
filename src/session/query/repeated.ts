import { CANCELLED, settled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { ProgressNotices } from '../frontend/progress-notices.ts';
import { valuesMoved } from '../features/sequences.ts';
import { retry, type Retryable } from './retry.ts';

/**
 * The errors after which a retry may succeed, whether another node's transaction or PostgreSQL caused the rollback.
 * 08007 (outcome unknown) is excluded, because the transaction may have committed.
 */
const MAY_SUCCEED = new Set(['40001', '40P01']);
/**
 * The maximum number of retries after a sequence has run out of this node's values, regardless of the session's limit.
 * Few are needed, because the next allocation is as large as the failed attempt required.
 */
const SEQUENCE_MOVES = 3;
/**
 * The maximum number of retries for a statement that has lost an advisory lock, or for which `isAlwaysRetried` is true.
 */
const LOCK_TRIES = 10;

/**
 * Runs a statement that is alone in an implicit transaction, and buffers its reply so that it can be retried. `run`
 * must end the transaction and send everything up to ReadyForQuery. No retry follows an attempt that releases or
 * overflows the buffer. If `alwaysRetries` returns true, the session's retry limit does not apply; see repeatable.ts.
 */
export function* repeated(
  context: Context,
  run: (isRetry: boolean) => Procedure,
  persists: () => boolean = () => false,
): Procedure {
  yield* settled(context);
  const statement = new BufferedStatement(context, run, persists);
  if ((yield* retry(context, statement)) === 'cancelled') {
    context.client.discard();
    context.sendError(CANCELLED);
    context.sendReady();
  } else statement.sendReply();
}

class BufferedStatement implements Retryable {
  readonly queues = true;
  readonly #context: Context;
  readonly #run: (isRetry: boolean) => Procedure;
  readonly #persists: () => boolean;
  readonly #notices: ProgressNotices;
  #conflictRetries: number;
  #sequenceRetries = SEQUENCE_MOVES;
  #lockRetries = LOCK_TRIES;
  /** True once an attempt has lost a conflict. Further attempts then take the write lease. */
  #hasLost = false;
  #hasDeadlocked = false;

  constructor(context: Context, run: (isRetry: boolean) => Procedure, persists: () => boolean) {
    this.#context = context;
    this.#run = run;
    this.#persists = persists;
    this.#conflictRetries = context.statementRetries;
    this.#notices = new ProgressNotices(context.client, context.statementRetries > 0, context.wake);
  }

  *attempt(isRetry: boolean): Procedure<boolean> {
    const { client, retries, retryBytes } = this.#context;
    if (isRetry) client.discard();
    client.hold(retryBytes);
    this.#notices.beginAttempt();
    if (this.#conflictRetries > 0 && !this.#hasLost) retries.runAhead();
    yield* this.#run(isRetry);
    retries.requireLease();
    this.#notices.endAttempt();
    const { sqlstate = '', reports } = client.heldAnswer;
    // Do not retry if the reply reports a changed setting. PREPARE TRANSACTION has made the change permanent, so the
    // retry would start with different settings.
    return !reports && sqlstate !== '' && (yield* this.#takeRetry(sqlstate));
  }

  sendReply(): void {
    this.#notices.dropRepeated();
    this.#context.client.release();
  }

  /** Counts a retry against the limit for this kind of failure. Returns false if none is left. */
  *#takeRetry(sqlstate: string): Procedure<boolean> {
    const advisory = this.#context.advisoryIfUsed;
    // Session-level advisory locks survive the rollback, so a further attempt may run into the same deadlock.
    if (sqlstate === '40P01' && this.#hasDeadlocked && advisory?.any === true) return false;
    this.#hasDeadlocked ||= sqlstate === '40P01';
    const lostLock = advisory?.takeUndone() === true || this.#persists();
    if (lostLock && this.#lockRetries > 0 && sqlstate === '40001') this.#lockRetries--;
    else if (this.#sequenceRetries > 0 && (yield* valuesMoved(this.#context))) this.#sequenceRetries--;
    else if (this.#conflictRetries > 0 && MAY_SUCCEED.has(sqlstate)) this.#conflictRetries--;
    else return false;
    this.#hasLost ||= !lostLock && sqlstate === '40001';
    return true;
  }
}
