import { CANCELLED, settled } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { ProgressNotices } from '../frontend/progress-notices.ts';
import { mayMeetRemoval } from '../features/lease/removed-keys.ts';
import { valuesMoved } from '../features/sequences/sequences.ts';
import { retry, type Retryable } from './retry.ts';
import { needsReadmission } from '../features/membership/readmission.ts';

/**
 * The errors after which a retry may succeed, whether another node's transaction or PostgreSQL caused the rollback.
 * 08007 (outcome unknown) is excluded, because the transaction may have committed.
 */
const RETRYABLE_ERRORS = new Set(['40001', '40P01']);
/**
 * The maximum number of retries after a statement has used up this node's sequence block. They are counted separately
 * from retries after conflicts. Few are needed, because the size of the next block is based on how many values the
 * failed attempt needed.
 */
const MAX_SEQUENCE_RETRIES = 3;
/**
 * The maximum number of retries for a statement that has lost a conflict over an advisory lock, or that is retried even
 * if retries are disabled (`isAlwaysRetried`).
 */
const MAX_LOCK_RETRIES = 10;

interface RetryRules {
  /** Whether the statement is retried even beyond the session's retry limit. */
  readonly alwaysRetries: boolean;
  /** Whether the transaction has several statements. It is then retried only after an exclusion of this node. */
  readonly isPipeline: boolean;
}

/**
 * Runs a statement that is alone in an implicit transaction, and buffers its reply so that it can be retried. Once the
 * buffer has been sent to the client, for example because it overflowed, no retry is possible.
 * - `run` makes one attempt. It must end the transaction and produce the whole reply, including ReadyForQuery.
 * - `rules` is read after each attempt.
 */
export function* runWithRetries(
  context: Context,
  run: (isRetry: boolean) => Coroutine,
  rules: RetryRules = { alwaysRetries: false, isPipeline: false },
): Coroutine {
  yield* settled(context);
  const statement = new BufferedStatement(context, run, rules);
  if ((yield* retry(context, statement)) === 'cancelled') {
    context.client.discard();
    context.sendError(CANCELLED);
    context.sendReady();
  } else statement.sendReply();
}

class BufferedStatement implements Retryable {
  readonly queues = true;
  readonly #context: Context;
  readonly #run: (isRetry: boolean) => Coroutine;
  readonly #rules: RetryRules;
  readonly #notices: ProgressNotices;
  #conflictRetries: number;
  #sequenceRetries = MAX_SEQUENCE_RETRIES;
  #lockRetries = MAX_LOCK_RETRIES;
  /** True once an attempt has lost a conflict. Further attempts then take the write lease. */
  #hasLost = false;
  #hasDeadlocked = false;
  #exclusions = 0;

  constructor(context: Context, run: (isRetry: boolean) => Coroutine, rules: RetryRules) {
    this.#context = context;
    this.#run = run;
    this.#rules = rules;
    this.#conflictRetries = context.statementRetries;
    this.#notices = new ProgressNotices(context.client, context.statementRetries > 0, context.wake);
  }

  *attempt(isRetry: boolean): Coroutine<boolean> {
    const { client, membership, retries, retryBytes } = this.#context;
    if (isRetry) client.discard();
    client.startBuffering(retryBytes);
    this.#notices.beginAttempt();
    if (this.#conflictRetries > 0 && !this.#hasLost) retries.runOptimistically();
    membership.beginAttempt();
    yield* this.#run(isRetry);
    const { optimisticStatement } = retries;
    retries.requireLease();
    this.#notices.endAttempt();
    const { sqlstate = '', reports } = client.bufferedReply;
    // Do not retry if the reply reports a changed setting. PREPARE TRANSACTION has made the change permanent, so the
    // retry would start with different settings.
    if (reports || sqlstate === '') return false;
    if (this.#failedOutsideCluster(sqlstate)) {
      // If the node is excluded during two attempts, the statement's own work is probably the cause.
      if (membership.beganAsMember && ++this.#exclusions > 1) return false;
      return this.#conflictRetries-- > 0;
    }
    if (this.#rules.isPipeline) return false;
    if (yield* this.#takeRetry(sqlstate)) return true;
    if (sqlstate !== '23505' || optimisticStatement === undefined) return false;
    // If another node is deleting the duplicate, the statement waits for that transaction once it uses the lease.
    this.#hasLost = (yield* mayMeetRemoval(this.#context, optimisticStatement)) === true;
    return this.#hasLost && client.bufferedReply.sqlstate === sqlstate;
  }

  #failedOutsideCluster(sqlstate: string): boolean {
    if (sqlstate !== '40001' && sqlstate !== '57P03') return false;
    return this.#context.membership.wasExcluded || needsReadmission(this.#context);
  }

  sendReply(): void {
    this.#notices.dropRepeated();
    this.#context.client.release();
  }

  /** Counts a retry against the limit for this kind of failure. Returns false if none is left. */
  *#takeRetry(sqlstate: string): Coroutine<boolean> {
    const advisory = this.#context.advisoryIfUsed;
    // Give up at the second deadlock if the session holds advisory locks. Session-level locks survive the rollback, so
    // every retry could run into the same deadlock.
    if (sqlstate === '40P01' && this.#hasDeadlocked && advisory?.any === true) return false;
    this.#hasDeadlocked ||= sqlstate === '40P01';
    const lostLock = advisory?.takeUndone() === true || this.#rules.alwaysRetries;
    if (lostLock && this.#lockRetries > 0 && sqlstate === '40001') this.#lockRetries--;
    else if (this.#sequenceRetries > 0 && (yield* valuesMoved(this.#context))) this.#sequenceRetries--;
    else if (this.#conflictRetries > 0 && RETRYABLE_ERRORS.has(sqlstate)) this.#conflictRetries--;
    else return false;
    this.#hasLost ||= !lostLock && sqlstate === '40001';
    return true;
  }
}
