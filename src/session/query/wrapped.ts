import type { PgError } from '../../runtime/errors.ts';
import { POSSIBLE_WRITE, READ, WRITE } from '../../sql/kinds.ts';
import { errorResponse, readErrorFields } from '../../wire/backend-messages.ts';
import { Frontend } from '../../wire/codes.ts';
import { maySkipChecks } from '../backend/replication-role.ts';
import { beginUnforeseen, confirmUnforeseen } from '../features/advisory-locks/unforeseen.ts';
import { answered, settled } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import { InjectedSegment } from '../backend/segments.ts';
import type { ClientSegment, Skip } from '../backend/segments.ts';
import { reconcileLocks } from '../features/advisory-locks/taking.ts';
import { commitImplicit } from '../commit/explicit.ts';
import { sendProbeAhead } from '../commit/probe.ts';
import type { Probe } from '../commit/probe.ts';
import { failureOf, rollBack } from '../commit/rollback.ts';
import { abortBlock, failTransaction } from './fail.ts';
import { recordSkippedChecks } from '../features/session-state.ts';
import { openIfNeeded } from '../features/temporary/temporary-tables.ts';
import { mayTakeHiddenLocks } from './route.ts';
import { leaseFor } from '../features/lease/lease.ts';
import { isContended, runContended } from '../features/lease/step-back.ts';
import { sequencesFor } from '../features/sequences/turns.ts';
import { refuseWrite } from '../features/membership/readmission.ts';

export interface WrappedMessage {
  /** A Query or a FunctionCall, unchanged. */
  readonly message: Buffer;
  readonly style: Style;
  /** True if the statement is known to be a write. It is then refused in advance while this node accepts no writes. */
  readonly certain: boolean;
  /** True if the statement was classified as a read. */
  readonly isRead?: boolean;
  /** True if the client will send CopyData. */
  readonly copyIn: boolean;
  /** True if the statement may lock rows or tables. */
  readonly locks: boolean;
  /** True if the message calls an advisory lock function directly. */
  readonly takesLocks?: boolean;
  /** True if the proxy has already opened the transaction block, for earlier messages. */
  readonly isBlockOpen?: boolean;
  readonly skip?: Skip;
}

/**
 * Runs an autocommit statement that may write, inside a transaction block that the proxy opens. The last
 * CommandComplete is buffered until the commit's outcome is known.
 *
 * Normally BEGIN, the client's unchanged message and the probe are sent in one write. If the statement has to wait for
 * the lease or for a sequence handover, BEGIN is sent first, and the rest follows after the wait.
 */
export function* runWrapped(context: Context, parts: WrappedMessage): Coroutine {
  const { message, style, certain, copyIn, skip } = parts;
  yield* settled(context);
  const refusal = certain ? refuseWrite(context) : undefined;
  if (refusal !== undefined) {
    context.hooks.count('refused');
    context.sendError(refusal);
    context.sendReady();
    return;
  }
  if (parts.takesLocks === true || mayTakeHiddenLocks(context)) yield* beginUnforeseen(context);
  const begin = parts.isBlockOpen === true ? undefined : openBlock(context, style);
  const isQuery = message[0] === Frontend.query;
  context.transaction.endedBy = isQuery ? context.clientText(message.subarray(5, -1)) : null;
  const kind = certain ? WRITE : parts.isRead === true ? READ : POSSIBLE_WRITE;
  const source = isQuery ? { text: message.subarray(5, -1) } : undefined;
  const demand = { kind, locks: parts.locks, source };
  const interrupted = (yield* leaseFor(context, style, demand)) ?? (yield* sequencesFor(context, style, demand));
  if (interrupted !== undefined) {
    yield* rollBack(context, style);
    context.sendError(interrupted);
    context.sendReady();
    return;
  }
  if (maySkipChecks(message.subarray(5))) recordSkippedChecks(context);
  const words = isQuery ? context.classifier.words(message, 5, message.length - 1, context.link) : undefined;
  context.willRun(parts.locks, false, words);
  const mayStepBack = skip === undefined && isContended(context, demand);
  if (mayStepBack && begin !== undefined) yield* answered(begin);
  let statement: ClientSegment;
  if (mayStepBack && begin?.failed === undefined)
    statement = yield* runContended(context, { style, demand, messages: [message] });
  else {
    statement = context.link.add(context.clientSegment({ after: begin, skip }), message);
    statement.closed = true;
  }
  // Send the probe at once to save a round trip, except after COPY FROM STDIN. A server that expects CopyData would
  // treat the probe as a protocol violation.
  const probe = copyIn ? undefined : sendProbeAhead(context, style);
  if (statement.failed === undefined) yield* withCopyData(context, statement);
  yield* concludeImplicit(context, style, { begin, statement, probe });
  if (context.hasLocksToReconcile && !context.backend.isLost) yield* reconcileLocks(context, style);
  context.sendReady();
}

function openBlock(context: Context, style: Style): InjectedSegment {
  context.hooks.count('wrapped');
  openIfNeeded(context, style);
  return context.injectBegin(style);
}

/** Runs a FunctionCall of an advisory lock function inside a transaction block. */
export function* lockingCall(context: Context, message: Buffer): Coroutine {
  yield* settled(context);
  yield* beginUnforeseen(context);
  context.willRun(false);
  const segment = context.clientSegment();
  segment.closed = true;
  context.link.add(segment, message);
  yield* answered(segment);
  const error = segment.failed === undefined ? yield* confirmUnforeseen(context, 'extended') : undefined;
  if (error === undefined) segment.release();
  else {
    yield* abortBlock(context, error);
    context.sendError(error);
  }
  context.advisory.markDirty();
  yield* reconcileLocks(context, 'extended');
  context.sendReady();
}

/** Commits or rolls back the transaction of `statement`, and sends the client the result, without ReadyForQuery. */
function* concludeImplicit(
  context: Context,
  style: Style,
  parts: { begin: InjectedSegment | undefined; statement: ClientSegment | undefined; probe: Probe | undefined },
): Coroutine {
  const { begin, statement, probe } = parts;
  if (probe !== undefined) yield* answered(probe);
  const failed = begin?.failed ?? statement?.failed;
  if (failed !== undefined) {
    if (begin?.failed !== undefined) context.client.push(failureOf(context, begin.failed));
    yield* rollBack(context, style);
    return;
  }
  if (context.link.status === 'I') {
    // This should be impossible, because statements that can end a transaction never reach `runWrapped`.
    context.hooks.log.error({ database: context.database }, 'a statement ended the transaction it was wrapped in');
  }
  context.router?.willReply(statement?.buffered ?? []);
  const error = yield* commitImplicit(context, style, probe);
  if (error === undefined) statement?.release();
  else context.client.push(error);
}

/** Waits until the statement is done, and forwards the client's CopyData meanwhile. */
export function* withCopyData(context: Context, statement: ClientSegment): Coroutine {
  const { stream, link } = context;
  while (!statement.done) {
    while (statement.copying && stream.next()) {
      // The server ignores Sync and Flush during COPY, so drop them. Any other unexpected message is forwarded, and
      // makes the server close the connection.
      if (stream.type === Frontend.sync || stream.type === Frontend.flush) continue;
      link.toServer.range(stream.bytes, stream.start, stream.end);
      if (stream.type === Frontend.copyDone || stream.type === Frontend.copyFail) statement.copying = false;
    }
    yield;
  }
}

/**
 * Answers a Query that the proxy cannot parse. The text must not run: a PostgreSQL that is newer than the proxy's
 * parser might accept it, and commit or change something on this node only. The proxy sends only a Parse message, so
 * that the client still gets PostgreSQL's own message for a real syntax error.
 */
export function* checkOnly(context: Context, check: Buffer, refusal: PgError): Coroutine {
  const error = yield* syntaxErrorOf(context, check, refusal);
  yield* failTransaction(context, 'simple');
  context.client.push(error);
  context.sendReady();
}

/** Sends the Parse message `check`, and returns the ErrorResponse for the client. */
export function* syntaxErrorOf(context: Context, check: Buffer, refusal: PgError): Coroutine<Buffer> {
  yield* settled(context);
  const segment = context.link.add(new InjectedSegment(), check);
  yield* answered(segment);
  // The client is told of this failure now, so its next statement must get 25P02.
  const failed = context.link.takeOwnFailure() ?? segment.failed;
  if (failed !== undefined && !isForSeveralCommands(failed)) return failureOf(context, failed);
  context.hooks.count('refused');
  return errorResponse(refusal);
}

/** Whether the server has refused a Parse message only because its text, which is valid, has several statements. */
function isForSeveralCommands(error: Buffer): boolean {
  const { C: sqlstate, R: routine } = readErrorFields(error);
  return sqlstate === '42601' && routine === 'exec_parse_message';
}
