import { PgError } from '../../runtime/errors.ts';
import { errorResponse } from '../../wire/backend-messages.ts';
import type { Style } from '../backend/injected.ts';
import type { InjectedSegment } from '../backend/segments.ts';
import { answeredOrLost } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { waitFor, watch, within } from '../wait.ts';
import { takeAbort, type CommitError } from './rollback.ts';

/** A transaction that has run for fewer milliseconds than this is assumed to be small. */
const MIN_AGE = 200;
/** The milliseconds of waiting after which the backend's timeouts are turned off. */
const BRIEF_WAIT = 20;

/** Turns off the timeouts that PREPARE TRANSACTION would have stopped. transaction_timeout is new in PostgreSQL 17. */
const STOP_TIMEOUTS = `/* COMMIT: waiting for logical decoding */ SELECT pg_catalog.set_config(name, '0', true)
FROM (VALUES ('idle_in_transaction_session_timeout'), ('transaction_timeout')) timeouts (name)
WHERE pg_catalog.current_setting(name, true) IS NOT NULL`;

/** Whether the commit must call `awaitDecoder`. A transaction that a procedure commits at a gate has no PREPARE. */
export const mayBeLarge = ({ transaction, gate }: Context): boolean => transaction.age >= MIN_AGE && gate === undefined;

/**
 * Delays the commit of a large transaction while small ones are passing it (docs/internals/large-transactions.md). The
 * coordinator does not know the transaction yet. Returns an error if the transaction must be rolled back.
 */
export function* awaitDecoder(context: Context, style: Style): Coroutine<CommitError> {
  const ready = context.commits.beforePrepare?.(context.database, context.backend.pid);
  if (ready === undefined) return undefined;
  const { isOver: isReady } = watch(context, ready);
  const sent: InjectedSegment[] = [];
  const isOver = (): boolean => isReady() || context.backend.isLost || sent.at(0)?.failed !== undefined;
  const { cancelRequests } = context.activity;
  const hasEnded = (): boolean =>
    isOver() || context.phase.isAborted() || context.activity.isCancelledSince(cancelRequests);
  function* stopTimeouts(): Coroutine {
    yield* within(context, BRIEF_WAIT, hasEnded);
    if (!hasEnded()) sent.push(context.inject(style, STOP_TIMEOUTS));
    yield* answeredOrLost(context, ...sent);
  }
  const error = yield* waitFor(context, 'decoder backlog', { isOver, meanwhile: stopTimeouts() });
  if (context.phase.isAborted()) return takeAbort(context);
  if (context.backend.isLost) return errorResponse(new PgError('08006', 'connection to the server was lost'));
  return error === undefined ? sent.at(0)?.failed : errorResponse(error);
}
