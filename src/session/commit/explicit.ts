import type { PgError } from '../../runtime/errors.ts';
import { commandComplete, errorResponse } from '../../wire/backend-messages.ts';
import type { TransactionStatus } from '../../wire/codes.ts';
import { answered, settled } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { queryMessage } from '../backend/injected.ts';
import type { Style } from '../backend/injected.ts';
import { PassSegment } from '../backend/segments.ts';
import { reconcileLocks } from '../features/advisory-locks/taking.ts';
import { beginUnforeseen } from '../features/advisory-locks/unforeseen.ts';
import { mayDeferLocks } from '../features/transactions/final-check.ts';
import { leaseForDeferred } from '../features/lease/lease.ts';
import { commitTransaction } from './commit.ts';
import { keepCursors, restoreCursors } from '../features/transactions/kept-cursors.ts';
import { sendProbe, readModes, type Probe } from './probe.ts';
import { failureOf, abortWith } from './rollback.ts';
import type { CommitError } from './rollback.ts';
import type { Modes } from '../modes.ts';

/**
 * Commits the client's transaction block. With `chain` (AND CHAIN), also returns the modes for the next transaction.
 */
export function* commitExplicit(
  context: Context,
  style: Style,
  chain: boolean,
): Coroutine<{ error: CommitError; modes?: Modes }> {
  const leaseError = yield* leaseForDeferred(context, style);
  if (leaseError !== undefined) return { error: yield* abortWith(context, style, errorResponse(leaseError)) };
  const cursors = yield* keepCursors(context, style);
  if (Buffer.isBuffer(cursors)) return { error: yield* abortWith(context, style, failureOf(context, cursors)) };
  if (mayDeferLocks(context) && !context.advisory.isTracking) yield* beginUnforeseen(context);
  const probe = sendProbe(context, style, chain);
  const error = yield* commitTransaction(context, style, probe);
  if (error !== undefined) return { error };
  yield* restoreCursors(context, style, cursors);
  return chain ? { error, modes: readModes(probe) } : { error };
}

/** Commits an implicit transaction. `probe` is given if the probe was already sent along with the statement. */
export function* commitImplicit(context: Context, style: Style, probe?: Probe): Coroutine<CommitError> {
  if (probe !== undefined) return yield* commitTransaction(context, style, probe);
  return (yield* commitExplicit(context, style, false)).error;
}

/** Begins the transaction that follows COMMIT AND CHAIN. */
export function* beginChained(context: Context, style: Style, modes: Modes): Coroutine {
  yield* answered(context.inject(style, `BEGIN ${modesSql(modes)}`));
  context.modes.beginChain(modes);
}

const modesSql = ({ isolation, readOnly, deferrable }: Modes): string =>
  `ISOLATION LEVEL ${isolation}, ${readOnly ? 'READ ONLY' : 'READ WRITE'}, ${deferrable ? '' : 'NOT '}DEFERRABLE`;

/**
 * Corrects the modes, such as READ ONLY, of a transaction that the server has begun for AND CHAIN. `before` is the
 * status of the previous transaction.
 *
 * If the previous transaction failed, the server has forgotten the modes of its BEGIN, and uses the backend's defaults.
 * That is wrong in two cases:
 * - The failed transaction came from COMMIT AND CHAIN, which the proxy emulates with BEGIN. Its modes must carry over.
 * - The client's default is read-write. The backend's default is not, because the proxy keeps it read-only.
 */
export function* restoreChainedModes(context: Context, style: Style, before: TransactionStatus): Coroutine {
  const { link } = context;
  if (link.status !== 'T') return;
  // If the previous transaction did not fail, the server has carried its modes over to the new transaction. The server
  // remembers those modes even if the new transaction fails, so the proxy can forget its copy.
  if (before !== 'E') context.modes.endChain();
  else if (context.modes.chained !== undefined)
    yield* answered(context.inject(style, `SET TRANSACTION ${modesSql(context.modes.chained)}`));
  else if (!link.clientReadOnly) yield* answered(context.injectFixed(style, 'SET TRANSACTION READ WRITE'));
}

/** Handles a Query whose only statement is COMMIT, without AND CHAIN, when a transaction block is open. */
export function* commitQuery(context: Context, sql: Buffer): Coroutine {
  yield* settled(context);
  const { link } = context;
  if (context.phase.doomed?.isReported === false && link.status === 'E') {
    context.client.push(yield* endDoomed(context, 'simple', context.phase.doomed.error));
    context.sendReady();
    return;
  }
  // The transaction has failed in the meantime. Forward the COMMIT, which PostgreSQL answers with ROLLBACK.
  if (link.status !== 'T') {
    const segment = new PassSegment(false);
    segment.closed = true;
    segment.control = true;
    link.add(segment, queryMessage(sql));
    return;
  }
  context.hooks.count('explicit');
  context.transaction.endedBy = context.clientText(sql);
  context.router?.willReply([commandComplete('COMMIT')]);
  const { error } = yield* commitExplicit(context, 'simple', false);
  if (context.hasLocksToReconcile) yield* reconcileLocks(context, 'simple');
  if (error === undefined) context.sendComplete('COMMIT');
  else context.client.push(error);
  context.sendReady();
}

/**
 * Handles the COMMIT of a transaction that the proxy has already rolled back after a conflict. Returns the conflict's
 * error, because the client could overlook a mere ROLLBACK tag.
 */
export function* endDoomed(context: Context, style: Style, error: PgError): Coroutine<Buffer> {
  yield* answered(context.injectFixed(style, 'ROLLBACK'));
  return errorResponse(error);
}
