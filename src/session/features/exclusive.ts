import type { PgError } from '../../runtime/errors.ts';
import { insteadOf, type StatementKind } from '../../sql/kinds.ts';
import { errorResponse, readSqlState } from '../../wire/backend-messages.ts';
import { answered, CANCELLED } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { queryParts } from '../backend/injected.ts';
import type { ClientSegment } from '../backend/segments.ts';
import { commitTransaction } from '../commit/commit.ts';
import { sendProbe } from '../commit/probe.ts';
import { rollBack, takeAbort } from '../commit/rollback.ts';
import type { CommitError } from '../commit/rollback.ts';
import { announceDdl, endDdl } from './ddl.ts';
import { leaseFor } from './lease.ts';
import { awaitTables } from './migrations.ts';
import { retry } from '../query/retry.ts';
import { readLockTimeout } from '../wait.ts';

/** A statement that locks whole tables, alone in its Query. */
export interface ExclusiveStatement {
  readonly text: Buffer;
  readonly kind: StatementKind;
  /** Characters of the Query before it. */
  readonly offset: number;
  /** It may lock rows or other tables as well. */
  readonly locks: boolean;
}

/**
 * Tries, the first one included. Who lost keeps its priority, so each further try has fewer transactions to lose to.
 */
const TRIES = 10;

type Attempt = { readonly done: true } | { readonly done: false; readonly lost: Buffer };

/**
 * A statement that locks whole tables, as an implicit transaction. On one server it would wait until nobody writes
 * there any more. Here it loses to older transactions of other nodes that have yet to be replayed; as its client has
 * heard nothing by then, it is run again, with the priority that it had, for as long as its lock_timeout would have let
 * it wait. Everything but ReadyForQuery is sent.
 */
export function* exclusive(context: Context, statement: ExclusiveStatement): Procedure {
  const began = performance.now();
  // The reply is not buffered, so a retry skips the notices that the client already has.
  const told = { notices: 0 };
  const last: { attempt?: Attempt } = {};
  let tries = 0;
  let lockTimeout: number | undefined;
  const result = yield* retry(context, {
    // A wait in the queue could exceed lock_timeout.
    queues: false,
    *attempt() {
      last.attempt = yield* attemptOnce(context, statement, told);
      if (last.attempt.done) return false;
      lockTimeout ??= yield* readLockTimeout(context, 'simple');
      return ++tries < TRIES && performance.now() - began <= lockTimeout;
    },
  });
  if (result === 'cancelled') context.sendError(CANCELLED);
  else if (last.attempt?.done === false) context.client.push(last.attempt.lost);
}

function* attemptOnce(context: Context, statement: ExclusiveStatement, told: { notices: number }): Procedure<Attempt> {
  context.injectBegin('simple');
  const unleased = yield* leaseFor(context, 'simple', statement);
  if (unleased !== undefined) return yield* fail(context, errorResponse(unleased));
  const unfinished = yield* awaitTables(context, 'simple', statement.kind);
  if (unfinished !== undefined) return yield* fail(context, unfinished);
  context.willRun(statement.locks);
  const error = yield* begin(context, statement);
  if (context.phase.isAborted()) return yield* lose(context);
  if (error !== undefined) return yield* fail(context, error);
  const segment = context.clientSegment({
    offset: statement.offset,
    repeatable: true,
    skip: { left: 0, notices: told.notices },
  });
  segment.closed = true;
  segment.instead = insteadOf(statement.kind);
  context.link.add(segment, ...queryParts(statement.text));
  yield* answered(segment);
  told.notices += segment.notices;
  const late =
    segment.failed === undefined && statement.kind.type === 'ddl' ? yield* endDdl(context, 'simple') : undefined;
  if (late !== undefined) return yield* fail(context, late);
  // The commit sees to a loss that did not hit the statement itself.
  if (segment.failed === undefined) return yield* commit(context, segment);
  if (segment.withheld) return yield* lose(context);
  // An error of its own, which the client has been told, whatever it lost besides.
  yield* rollBack(context, 'simple');
  return { done: true };
}

function* begin(context: Context, { text, kind }: ExclusiveStatement): Procedure<CommitError> {
  if (kind.type === 'ddl') return yield* announceDdl(context, 'simple', context.clientText(text));
  const refusal: PgError | undefined = context.commits.refusal();
  if (refusal === undefined) {
    context.takeConflictPriority();
    return undefined;
  }
  context.hooks.count('refused');
  return errorResponse(refusal);
}

function* commit(context: Context, segment: ClientSegment): Procedure<Attempt> {
  const error = yield* commitTransaction(context, 'simple', sendProbe(context, 'simple'));
  if (error !== undefined && readSqlState(error) === '40001') return { done: false, lost: error };
  if (error === undefined) segment.release();
  else context.client.push(error);
  return { done: true };
}

/** One of the session's own statements has failed. */
function* fail(context: Context, error: Buffer): Procedure<Attempt> {
  if (context.phase.isAborted()) return yield* lose(context);
  yield* rollBack(context, 'simple');
  context.client.push(error);
  return { done: true };
}

function* lose(context: Context): Procedure<Attempt> {
  const lost = takeAbort(context);
  yield* rollBack(context, 'simple');
  if (lost === undefined) throw new Error('a conflict was lost without an error');
  return { done: false, lost };
}
