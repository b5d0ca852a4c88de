import { MAYBE, READ, WRITE } from '../../sql/kinds.ts';
import { NO_TARGETS, sequenceTargets } from '../../sql/sequence-targets.ts';
import { Frontend } from '../../wire/codes.ts';
import { maySkipChecks } from '../backend/check-setting.ts';
import { recordCalls } from '../features/advisory-locks/unchecked-calls.ts';
import { beginUnforeseen, claimUnforeseen } from '../features/advisory-locks/unforeseen.ts';
import { answered, refused, settled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import { InjectedSegment } from '../backend/segments.ts';
import type { ClientSegment, Skip } from '../backend/segments.ts';
import { settleLocks } from '../features/advisory-locks/taking.ts';
import { commitImplicit } from '../commit/explicit.ts';
import { sendProbeAhead } from '../commit/probe.ts';
import type { Probe } from '../commit/probe.ts';
import { failureOf, rollBack } from '../commit/rollback.ts';
import { undo } from './fail.ts';
import { noteSkippedChecks } from '../features/session-state.ts';
import { openIfNeeded } from '../features/temporary-tables.ts';
import { mayTakeHiddenLocks } from './route.ts';
import { leaseFor } from '../features/lease.ts';
import { sequencesFor } from '../features/sequence-order.ts';

export interface WrappedMessage {
  /** A Query or a FunctionCall, unchanged. */
  readonly message: Buffer;
  readonly style: Style;
  /** It changes data if it runs: refused before it runs when writes can't be coordinated now. */
  readonly certain: boolean;
  /** It was classified as a read. */
  readonly isRead?: boolean;
  /** The client will send CopyData. */
  readonly copyIn: boolean;
  /** It may lock rows or tables. */
  readonly locks: boolean;
  /** It takes advisory locks of its own accord. */
  readonly takesLocks?: boolean;
  readonly skip?: Skip;
}

/**
 * An implicit transaction of the client's that may write, as one transaction of the session's: BEGIN, the client's
 * message as it is, and the probe go out in one piece. The last CommandComplete waits for the outcome.
 */
export function* wrapped(context: Context, parts: WrappedMessage): Procedure {
  const { message, style, certain, copyIn, skip } = parts;
  yield* settled(context);
  const refusal = certain ? context.commits.refusal() : undefined;
  if (refusal !== undefined) {
    context.hooks.count('refused');
    context.sendError(refusal);
    context.sendReady();
    return;
  }
  context.hooks.count('wrapped');
  if (parts.takesLocks === true || mayTakeHiddenLocks(context)) yield* beginUnforeseen(context);
  openIfNeeded(context, style);
  const begin = context.injectBegin(style);
  const isQuery = message[0] === Frontend.query;
  const kind = certain ? WRITE : parts.isRead === true ? READ : MAYBE;
  const source = isQuery ? { text: message.subarray(5, -1) } : undefined;
  const interrupted =
    (yield* leaseFor(context, style, { kind, locks: parts.locks, source })) ??
    (yield* sequencesFor(context, isQuery ? sequenceTargets(kind, message, 5, message.length) : NO_TARGETS));
  if (interrupted !== undefined) {
    yield* rollBack(context, style);
    context.sendError(interrupted);
    context.sendReady();
    return;
  }
  if (maySkipChecks(message.subarray(5))) noteSkippedChecks(context);
  const words = isQuery ? context.classifier.words(message, 5, message.length - 1, context.link) : undefined;
  context.willRun(parts.locks, false, words);
  recordCalls(context, kind, source?.text);
  const statement = context.clientSegment({ after: begin, skip });
  statement.closed = true;
  context.link.add(statement, message);
  // While it waits for CopyData the server would take the probe for a protocol violation.
  const probe = copyIn ? undefined : sendProbeAhead(context, style);
  yield* withCopyData(context, statement);
  yield* concludeImplicit(context, style, { begin, statement, probe });
  if (context.hasLocksToSettle && !context.backend.isLost) yield* settleLocks(context, style);
  context.sendReady();
}

/** A FunctionCall in a transaction block that takes an advisory lock. */
export function* lockingCall(context: Context, message: Buffer): Procedure {
  yield* settled(context);
  yield* beginUnforeseen(context);
  context.willRun(false);
  const segment = context.clientSegment();
  segment.closed = true;
  context.link.add(segment, message);
  yield* answered(segment);
  const error = segment.failed === undefined ? yield* claimUnforeseen(context, 'extended', false) : undefined;
  if (error === undefined) segment.release();
  else {
    yield* undo(context, error);
    context.sendError(error);
  }
  context.advisory.dirty = true;
  yield* settleLocks(context, 'extended');
  context.sendReady();
}

/** Ends the transaction that `statement` ran in, and tells the client everything but ReadyForQuery. */
function* concludeImplicit(
  context: Context,
  style: Style,
  parts: { begin?: InjectedSegment; statement: ClientSegment | undefined; probe: Probe | undefined },
): Procedure {
  const { begin, statement, probe } = parts;
  if (probe !== undefined) yield* answered(probe);
  const failed = begin?.failed ?? statement?.failed;
  if (failed !== undefined) {
    if (begin?.failed !== undefined) context.client.push(failureOf(context, begin.failed));
    yield* rollBack(context, style);
    return;
  }
  if (context.link.status === 'I') {
    // Nothing that is wrapped can end a transaction block; if something does, it must not go unnoticed.
    context.hooks.log.error({ database: context.database }, 'a statement ended the transaction it was wrapped in');
  }
  const error = yield* commitImplicit(context, style, probe);
  if (error === undefined) statement?.release();
  else context.client.push(error);
}

/** Lets the client's CopyData through until the statement is done. */
export function* withCopyData(context: Context, statement: ClientSegment): Procedure {
  const { stream, link } = context;
  while (!statement.done) {
    while (statement.copying && stream.next()) {
      // As in a batch. Anything else that does not belong here the server refuses, and ends the connection.
      if (stream.type === Frontend.sync || stream.type === Frontend.flush) continue;
      link.toServer.range(stream.bytes, stream.start, stream.end);
      if (stream.type === Frontend.copyDone || stream.type === Frontend.copyFail) statement.copying = false;
    }
    yield;
  }
}

/**
 * For several statements in one Query that the parser here does not understand: PostgreSQL may, in a later version, and
 * one of them may be COMMIT. As a Parse the text is checked and never run: a syntax error is reported as it would have
 * been.
 */
export function* checkOnly(context: Context, check: Buffer): Procedure {
  yield* settled(context);
  const segment = context.link.add(new InjectedSegment(), check);
  yield* answered(segment);
  if (segment.failed === undefined)
    context.sendError(refused('the proxy could not parse the query', 'Send its statements one by one.'));
  else context.client.push(failureOf(context, segment.failed));
  context.sendReady();
}
