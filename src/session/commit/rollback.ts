import { PgError } from '../../runtime/errors.ts';
import { errorResponse } from '../../wire/backend-messages.ts';
import type { Style } from '../backend/injected.ts';
import { answered, settled, awaitOwnCancel } from '../context.ts';
import type { BaseContext, Context, ContextWith, Coroutine } from '../context.ts';

/** The result of a commit: undefined on success, and otherwise the ErrorResponse for the client. */
export type CommitError = Buffer | undefined;

/** Rolls back the open transaction and returns the error. */
export function* abortWith(
  context: ContextWith<'advisory' | 'advisoryIfUsed' | 'recordLoss' | 'resetTransaction'>,
  style: Style,
  error: CommitError,
): Coroutine<CommitError> {
  yield* rollBack(context, style);
  return error ?? errorResponse(new PgError('XX000', 'could not determine whether the transaction wrote'));
}

/** Waits for all outstanding replies and cancel requests, and then rolls back the open transaction, if any. */
export function* rollBack(
  context: ContextWith<'advisory' | 'advisoryIfUsed' | 'recordLoss' | 'resetTransaction'>,
  style: Style,
): Coroutine {
  const lost = context.phase.aborted?.isReported === true;
  if (lost) {
    context.recordLoss();
    context.hooks.count('victim');
  }
  yield* awaitOwnCancel(context);
  yield* settled(context);
  while (context.link.status !== 'I' && !context.backend.isLost) {
    yield* answered(context.injectFixed(style, 'ROLLBACK'));
    // The proxy sends a cancel request when the transaction loses a conflict, which can happen at any time. The request
    // may cancel the ROLLBACK itself, hence the loop.
    yield* awaitOwnCancel(context);
  }
  // End the phase `aborted` only after the rollback. Until then the transaction's locks still block the winner of the
  // conflict, so in any other phase the proxy would abort the transaction a second time.
  if (lost) context.phase.abortEnded();
  // A function may have taken or released session-level advisory locks, which a rollback does not undo.
  if (context.advisoryIfUsed?.isTracking === true && !context.backend.isLost) context.advisory.markDirty();
  context.resetTransaction();
}

/** Returns the error of a lost conflict, if any, and marks it as reported. Call this before the rollback. */
export function takeAbort(context: BaseContext): Buffer | undefined {
  const error = context.phase.reportAbort();
  return error && errorResponse(error);
}

/**
 * Returns the error to report when one of the proxy's own statements has failed with `failed`. If the transaction has
 * lost a conflict, that is the likely cause, so the conflict's error takes precedence.
 */
export function failureOf(context: BaseContext, failed: Buffer): Buffer {
  return takeAbort(context) ?? failed;
}

/**
 * If one of the proxy's own statements has failed the transaction, returns the cause. The client has not seen that
 * error yet, and gets it in place of 25P02 ("current transaction is aborted").
 */
export function takeOwnFailure(context: Context): Buffer | undefined {
  const ownFailure = context.link.takeOwnFailure();
  return ownFailure && failureOf(context, ownFailure);
}
