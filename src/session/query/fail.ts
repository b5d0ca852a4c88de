import type { PgError } from '../../runtime/errors.ts';
import { Frontend } from '../../wire/codes.ts';
import { answered, settled, awaitOwnCancel } from '../context.ts';
import type { BaseContext, Context, Coroutine } from '../context.ts';
import { unlockDisowned } from '../features/advisory-locks/unforeseen.ts';
import { FAIL } from '../backend/injected.ts';
import type { Style } from '../backend/injected.ts';

/** Answers a Query with an error from the proxy. Like an error from the server, it fails an open transaction. */
export function* refuseQuery(context: Context, error: PgError): Coroutine {
  yield* settled(context);
  context.hooks.count('refused');
  yield* failTransaction(context, 'simple');
  context.sendError(error);
  context.sendReady();
}

/** Answers the client's next Query, or all its messages up to the next Sync, with an error. */
export function* refuseNext(context: Context, error: PgError): Coroutine {
  const { stream } = context;
  yield* settled(context);
  while (!stream.next()) yield;
  if (stream.type === Frontend.query || stream.type === Frontend.functionCall)
    return yield* refuseQuery(context, error);
  yield* failTransaction(context, 'extended');
  context.sendError(error);
  while (stream.type !== Frontend.sync) {
    stream.dropRest();
    while (!stream.next()) yield;
    if (stream.type === Frontend.terminate) context.activity.clientLeft();
    if (context.activity.hasClientLeft) return;
  }
  context.sendReady();
}

/** Puts an open transaction into the failed state. */
export function* failTransaction(context: BaseContext, style: Style): Coroutine {
  yield* settled(context);
  if (context.link.status === 'T') yield* failBlock(context, style);
}

/**
 * Fails the transaction block by running an invalid statement. That statement's error is discarded, because the caller
 * reports the real cause to the client.
 */
function* failBlock(context: BaseContext, style: Style): Coroutine {
  yield* answered(context.injectFixed(style, FAIL));
  context.link.takeOwnFailure();
}

/**
 * Rolls back a transaction that has lost a conflict, then begins a new one and fails it, so that the client sees the
 * status that it expects after an error. Merely failing the original transaction would not do: it would keep the locks
 * taken before a savepoint.
 */
export function* replaceWithFailedBlock(context: Context): Coroutine {
  yield* replaceBlock(context);
  yield* failDoomed(context);
}

/**
 * Rolls back the client's whole transaction, and leaves a failed transaction block in its place. Used when the session
 * finds that a completed statement must be undone. The caller must send `error` to the client.
 */
export function* abortBlock(context: Context, error: PgError): Coroutine {
  context.phase.abort(error, { isReported: true });
  yield* replaceWithFailedBlock(context);
}

/**
 * When a client's transaction loses a conflict, the proxy rolls it back and opens an empty transaction in its place.
 * This function puts that empty transaction into the failed state.
 */
export function* failDoomed(context: Context): Coroutine {
  if (!context.phase.mustFailBlock) return;
  context.phase.blockFailed();
  yield* failBlock(context, 'extended');
}

function* replaceBlock(context: Context): Coroutine {
  yield* awaitOwnCancel(context);
  yield* settled(context);
  if (context.link.status === 'I') context.phase.abortEnded();
  if (!context.phase.isAborted()) return;
  context.phase.beginReplacement();
  context.recordLoss();
  context.hooks.count('victim');
  yield* answered(context.injectFixed('extended', 'ROLLBACK'));
  yield* unlockDisowned(context, 'extended');
  yield* answered(context.injectFixed('extended', 'BEGIN'));
  context.resetTransaction();
  context.phase.blockReplaced();
}

/**
 * Rolls back a client's transaction that has lost a conflict, and begins an empty one in its place. `failDoomed` fails
 * the new transaction when the client next executes a statement.
 */
export function* loseConflict(context: Context): Coroutine {
  yield* settled(context);
  yield* replaceBlock(context);
}

/**
 * Turns the backend's default_transaction_read_only on again after the client has turned it off. If the SET fails, for
 * example by statement_timeout, the engine calls this again.
 */
export function* restoreReadOnlyDefault(context: Context): Coroutine {
  const step = context.injectFixed('extended', 'SET default_transaction_read_only = on');
  yield* answered(step);
  if (step.failed === undefined) context.link.serverReadOnly = true;
}
