import { PgError } from '../../runtime/errors.ts';
import { errorResponse } from '../../wire/backend-messages.ts';
import type { Style } from '../backend/injected.ts';
import { answered, settled, uncancelled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';

/** The end of a transaction: undefined if it is committed, else the ErrorResponse for the client. */
export type CommitError = Buffer | undefined;

/** Rolls back the open transaction and returns the error. */
export function* abortWith(context: Context, style: Style, error: CommitError): Procedure<CommitError> {
  yield* rollBack(context, style);
  return error ?? errorResponse(new PgError('XX000', 'could not determine whether the transaction wrote'));
}

export function* rollBack(context: Context, style: Style): Procedure {
  const lost = context.phase.aborted?.isReported === true;
  if (lost) {
    context.recordLoss();
    context.hooks.count('victim');
  }
  yield* uncancelled(context);
  yield* settled(context);
  while (context.link.status !== 'I' && !context.backend.isLost) {
    yield* answered(context.injectFixed(style, 'ROLLBACK'));
    // A transaction can lose a conflict at any time, so a cancel request can hit even the ROLLBACK.
    yield* uncancelled(context);
  }
  // Until the transaction is rolled back it blocks the other one, and would be aborted again.
  if (lost) context.phase.abortEnded();
  // No rollback undoes what a function has done to the session's advisory locks.
  if (context.advisoryIfUsed?.isFollowed === true && !context.backend.isLost) context.advisory.dirty = true;
  context.forgetTransaction();
}

/** Returns the error of a lost conflict, if any, and records that the client is sent it. Precedes the rollback. */
export function takeAbort(context: Context): Buffer | undefined {
  const error = context.phase.reportAbort();
  return error && errorResponse(error);
}

/** The client's error for a failed statement of the session's own. A lost conflict may be the real cause. */
export function failureOf(context: Context, failed: Buffer): Buffer {
  return takeAbort(context) ?? failed;
}

/** Returns the error to send in place of 25P02, if a statement of the session's own has failed the transaction. */
export function takeOwnFailure(context: Context): Buffer | undefined {
  const ownFailure = context.link.takeOwnFailure();
  return ownFailure && failureOf(context, ownFailure);
}
