import { CANCELLED, settled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { ProgressNotices } from '../frontend/progress-notices.ts';
import { valuesMoved } from '../features/sequences.ts';
import { retry, type Retryable } from './retry.ts';

/**
 * Errors after which a transaction may succeed as it is, whether another node's transaction overruled it or PostgreSQL
 * rolled it back. 08007, an unknown outcome, is not among them: it may have been committed.
 */
const MAY_SUCCEED = new Set(['40001', '40P01']);
/**
 * How often it is run again for want of values of a sequence, whatever the session's setting: the next ones are as many
 * as it wanted.
 */
const SEQUENCE_MOVES = 3;
/** The same for want of an advisory lock, and where it `persists`. */
const LOCK_TRIES = 10;

/**
 * Runs a statement that is a whole implicit transaction, and buffers its reply so that it can be retried. `run` ends
 * the transaction and sends everything up to ReadyForQuery. An attempt is the last one if it releases the buffer, or if
 * its reply does not fit. `persists`: the statement is retried whatever the session's setting; see repeatable.ts.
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
  /** After a lost conflict, further attempts take the write lease. */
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
    // PREPARE TRANSACTION makes changed settings final, so a retry would start with different ones.
    return !reports && sqlstate !== '' && (yield* this.#takeRetry(sqlstate));
  }

  sendReply(): void {
    this.#notices.dropRepeated();
    this.#context.client.release();
  }

  /** Counts a retry against the limit for this kind of failure. Returns false if none is left. */
  *#takeRetry(sqlstate: string): Procedure<boolean> {
    const advisory = this.#context.advisoryIfUsed;
    // The session's advisory locks outlast the rollback, so the next attempt may close the same cycle.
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
