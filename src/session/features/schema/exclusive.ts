import { rewriteOf, type StatementKind } from '../../../sql/kinds.ts';
import type { StatementSource } from '../../../sql/scopes/analyzer.ts';
import { errorResponse, readSqlState } from '../../../wire/backend-messages.ts';
import { answered, CANCELLED } from '../../context.ts';
import type { Context, Coroutine } from '../../context.ts';
import { queryParts } from '../../backend/injected.ts';
import type { ClientSegment } from '../../backend/segments.ts';
import type { ClientText } from '../../backend/statements.ts';
import { commitTransaction } from '../../commit/commit.ts';
import { sendProbe } from '../../commit/probe.ts';
import { rollBack, takeAbort } from '../../commit/rollback.ts';
import type { CommitError } from '../../commit/rollback.ts';
import { runDdl } from './ddl.ts';
import { sequencesFor } from '../sequences/turns.ts';
import { leaseFor } from '../lease/lease.ts';
import { endIfSkipped } from './skipped.ts';
import { awaitTables } from './migrations.ts';
import { retry } from '../../query/retry.ts';
import { readLockTimeout } from '../../wait.ts';
import { refuseWrite } from '../membership/readmission.ts';

/** A statement that locks whole tables, and is the only statement of its Query message. */
export interface ExclusiveStatement {
  readonly text: Buffer;
  readonly kind: StatementKind;
  /** The number of characters that precede the statement in the Query's text. */
  readonly offset: number;
  /** Whether the statement may also lock rows or other tables. */
  readonly locks: boolean;
  /** The statement as the client sent it. `text` may be a rewritten form. */
  readonly source: StatementSource;
  /** The whole text of the Query. */
  readonly request: ClientText;
}

/**
 * The maximum number of attempts, including the first. A retry keeps the first attempt's conflict priority. Older
 * transactions win conflicts, so each retry is more likely to win.
 */
const MAX_ATTEMPTS = 10;

type Attempt = { readonly done: true } | { readonly done: false; readonly lost: Buffer };

/**
 * Runs a statement that locks whole tables, as an implicit transaction. Sends the whole reply except ReadyForQuery.
 *
 * On a single server the statement would wait for the tables' writers. In a cluster it can instead lose a conflict to
 * an older transaction of another node that has yet to be replayed. The client has no result at that point, so the
 * statement is retried with the same conflict priority, for as long as lock_timeout would have let it wait.
 */
export function* exclusive(context: Context, statement: ExclusiveStatement): Coroutine {
  const began = performance.now();
  // Notices go to the client as they arrive. Count them, so that a retry does not send them again.
  const sent = { notices: 0 };
  const last: { attempt?: Attempt } = {};
  let tries = 0;
  let lockTimeout: number | undefined;
  const result = yield* retry(context, {
    // Do not queue behind this node's other retries, because that wait could exceed lock_timeout.
    queues: false,
    *attempt() {
      last.attempt = yield* attemptOnce(context, statement, sent);
      if (last.attempt.done) return false;
      lockTimeout ??= yield* readLockTimeout(context, 'simple');
      return ++tries < MAX_ATTEMPTS && performance.now() - began <= lockTimeout;
    },
  });
  if (result === 'cancelled') context.sendError(CANCELLED);
  else if (last.attempt?.done === false) context.client.push(last.attempt.lost);
}

function* attemptOnce(context: Context, statement: ExclusiveStatement, sent: { notices: number }): Coroutine<Attempt> {
  context.injectBegin('simple');
  context.transaction.endedBy = statement.request;
  const leaseError = yield* leaseFor(context, 'simple', statement);
  if (leaseError !== undefined) return yield* fail(context, errorResponse(leaseError));
  const tableWaitError = yield* awaitTables(context, 'simple', statement);
  if (tableWaitError !== undefined) return yield* fail(context, tableWaitError);
  const turnError = yield* sequencesFor(context, 'simple', statement);
  if (turnError !== undefined) return yield* fail(context, errorResponse(turnError));
  context.willRun(statement.locks);
  const segment = context.clientSegment({
    offset: statement.offset,
    repeatable: true,
    skip: { left: 0, notices: sent.notices },
  });
  segment.closed = true;
  segment.rewrite = rewriteOf(statement.kind);
  const error = yield* runAsWrite(context, statement, function* () {
    if (context.phase.isAborted()) return false;
    context.link.add(segment, ...queryParts(statement.text));
    yield* answered(segment);
    sent.notices += segment.notices;
    return segment.failed === undefined;
  });
  if (error !== undefined) return yield* fail(context, error);
  // The transaction lost a conflict before the statement was sent.
  if (!segment.done) return yield* lose(context);
  // The statement may have succeeded although the transaction has lost a conflict. The commit detects that.
  if (segment.failed === undefined) return yield* commit(context, segment);
  if (segment.withheld) return yield* lose(context);
  // The statement's error has already been sent to the client. It is therefore too late to retry, even if the
  // transaction has also lost a conflict.
  yield* rollBack(context, 'simple');
  return { done: true };
}

/** Calls `run` with conflict priority, unless the node refuses writes. Returns the error of the proxy's own steps. */
function* runAsWrite(
  context: Context,
  { text, kind }: ExclusiveStatement,
  run: () => Coroutine<boolean>,
): Coroutine<CommitError> {
  if (kind.type === 'ddl') return (yield* runDdl(context, 'simple', context.clientText(text), run))?.error;
  const refusal = refuseWrite(context);
  if (refusal === undefined) {
    context.takeConflictPriority();
    yield* run();
    return undefined;
  }
  context.hooks.count('refused');
  return errorResponse(refusal);
}

function* commit(context: Context, segment: ClientSegment): Coroutine<Attempt> {
  if (yield* endIfSkipped(context, 'simple', 1)) {
    segment.release();
    return { done: true };
  }
  context.router?.willReply(segment.buffered);
  const error = yield* commitTransaction(context, 'simple', sendProbe(context, 'simple'));
  if (error !== undefined && readSqlState(error) === '40001') return { done: false, lost: error };
  if (error === undefined) segment.release();
  else context.client.push(error);
  return { done: true };
}

/** Ends an attempt after one of the proxy's own steps has failed. Only a lost conflict allows a retry. */
function* fail(context: Context, error: Buffer): Coroutine<Attempt> {
  if (context.phase.isAborted()) return yield* lose(context);
  yield* rollBack(context, 'simple');
  context.client.push(error);
  return { done: true };
}

function* lose(context: Context): Coroutine<Attempt> {
  const lost = takeAbort(context);
  yield* rollBack(context, 'simple');
  if (lost === undefined) throw new Error('a conflict was lost without an error');
  return { done: false, lost };
}
