import { Frontend } from '../../wire/codes.ts';
import { awaitOwnCancel } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { waitFor } from '../wait.ts';
import { awaitReadmission, needsReadmission } from '../features/membership/readmission.ts';

/**
 * A statement that the proxy can retry without the client seeing the failed attempts. It must be the only statement of
 * an implicit transaction.
 */
export interface Retryable {
  /** Whether retries go through the queue that limits how many of this node's sessions retry at once. */
  readonly queues: boolean;
  /** Runs the statement and ends its transaction. Returns true if the attempt has failed and may be retried. */
  attempt(isRetry: boolean): Coroutine<boolean>;
}

/**
 * Runs a statement until it succeeds or may not be retried. This is the session's only retry loop. If the result is
 * 'cancelled', the caller must send the client error 57014. Otherwise it must send the withheld reply of the last
 * attempt.
 */
export function* retry(context: Context, statement: Retryable): Coroutine<'ended' | 'cancelled'> {
  const cancelsSince = context.activity.cancelRequests;
  for (let isRetry = false; yield* statement.attempt(isRetry); isRetry = true) {
    yield* awaitOwnCancel(context);
    if (canContinue(context) && needsReadmission(context) && (yield* awaitReadmission(context, true)) !== undefined)
      return 'cancelled';
    const slot = statement.queues ? context.joinRetryQueue() : undefined;
    const isOver = (): boolean => slot?.granted !== false || !mayRetry(context);
    // Call waitFor even if the session does not queue: it also reports any cancel request that has arrived since the
    // first attempt began.
    const cancelled = yield* waitFor(context, 'retry queue', { isOver, cancelsSince });
    context.link.markIdle();
    // No transaction is open between attempts, so an abort that arrived meanwhile was meant for the failed attempt.
    context.phase.abortEnded();
    if (cancelled !== undefined) return 'cancelled';
    if (!mayRetry(context)) break;
    context.hooks.count('repeated');
  }
  return 'ended';
}

function canContinue({ activity, backend, client, link, stream }: Context): boolean {
  if (activity.hasClientLeft || stream.peek() === Frontend.terminate) return false;
  return !backend.isLost && !link.fatal && link.status === 'I' && client.finalError === undefined;
}

function mayRetry(context: Context): boolean {
  const { commits, database } = context;
  return canContinue(context) && commits.refusal(database) === undefined && commits.readRefusal() === undefined;
}
