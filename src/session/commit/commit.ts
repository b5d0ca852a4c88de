import { PgError } from '../../runtime/errors.ts';
import { literal } from '../../runtime/sql-text.ts';
import { editError, errorResponse, readSqlState } from '../../wire/backend-messages.ts';
import { answered, answeredOrLost, awaited, refused, settled, uncancelled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { HOLDABLE_CURSOR, probeSql, SHARED_OBJECTS, TEMPORARY_TABLES } from '../backend/injected.ts';
import type { Style } from '../backend/injected.ts';
import type { CommitOutcome } from '../../ports/commits.ts';
import type { InjectedSegment } from '../backend/segments.ts';
import { heldExpression, heldLocks } from '../features/advisory-locks/held.ts';
import { claimLocks } from '../features/advisory-locks/unforeseen.ts';
import { isToBeHeld, readyToHold } from '../features/held.ts';
import { claimLateSequences, lastLookExpression } from '../features/last-look.ts';
import { dueListening, listenAndHear } from '../features/listening.ts';
import { parkingRefusal } from '../features/parking-refusal.ts';
import { reportToken } from '../features/reads.ts';
import { claimExpression, extended, readClaims, tellClaims, valuesLost } from '../features/sequences.ts';
import type { SequenceClaims } from '../features/sequences.ts';
import { sessionExpression } from '../features/session-state.ts';
import { tellSharedObjects } from '../features/shared-objects.ts';
import { askShort } from './probe.ts';

/** Sends the question whether the open transaction wrote; to be given to `commitTransaction`. */
export function askWhetherWritten(context: Context, style: Style, chain = false): InjectedSegment {
  if (context.backend.temporary.actsAtCommit && context.transaction.parkAs === undefined)
    context.transaction.onCommit = context.injectFixed(style, 'SELECT multimaster.end_temporary_tables()');
  const { sharedRows, savepoints, maySkipChecks } = context.transaction;
  const isOrdinary = !chain && !savepoints && !maySkipChecks && !context.setsSequences && sharedRows === undefined;
  const { dependsOnSession, defersTriggers } = context.classifier;
  if (!isOrdinary || mayHoldUnseen(context) || dependsOnSession !== undefined || defersTriggers !== false)
    return askClosely(context, style, chain);
  const { transaction } = context;
  transaction.isAskedAsConfined = isConfined(context);
  return askShort(context, style, transaction.isAskedAsConfined ? transaction.confinement.sequences : undefined);
}

/** The proxy does not know what temporary tables do. */
const isConfined = ({ transaction, classifier, backend }: Context): boolean =>
  !backend.temporary.any && transaction.confinement.holds(classifier.reach);

/** Advisory locks, that is. */
const mayHoldUnseen = ({ advisory, classifier }: Context): boolean =>
  advisory.isFollowed || classifier.hidesAdvisoryLocks;

/** `claimed`: its sequences have been looked at. */
function askClosely(context: Context, style: Style, chain = false, claimed = false): InjectedSegment {
  const hidden = mayHoldUnseen(context) ? `pg_catalog.concat(${literal(HELD_MARK)}, ${heldExpression()})` : undefined;
  const { sharedRows: announced, savepoints } = context.transaction;
  const claims = claimed ? undefined : claimExpression(context);
  const session = `${sessionExpression(context)}, ${lastLookExpression(context)}`;
  return context.inject(
    style,
    probeSql(context.transactionName(), { chain, announced, savepoints, last: hidden, claims, session }),
  );
}

const WITH_HOLDABLE_CURSOR = refused(
  'a cursor WITH HOLD is not supported in a transaction with savepoints in a coordinated database',
  'Declare the cursor in a transaction without savepoints.',
);

/** Tells that column from the others. */
const HELD_MARK = 'advisory locks: ';

/** What the transaction did that can't be coordinated, by the answer to the probe. */
function refusalOf(context: Context, row: readonly (string | null)[]): PgError | undefined {
  if (row[0] === HOLDABLE_CURSOR) return WITH_HOLDABLE_CURSOR;
  // In a procedure it is refused for good, on whichever node: multimaster.ready_to_hold().
  if (!context.isSerializable || context.gate !== undefined || context.transaction.onlyReads) return undefined;
  const admitted = context.commits.lease.admit(context.link.idleAt);
  if (admitted instanceof PgError) return admitted;
  context.transaction.homeTerm = admitted;
  return undefined;
}

/** Where advisory locks may have been taken unseen, such as by triggers, the last column of the answer tells what the transaction has. */
function* claimHidden(context: Context, style: Style, row: readonly (string | null)[]): Procedure<PgError | undefined> {
  const last = row.at(-1) ?? '';
  return last.startsWith(HELD_MARK)
    ? yield* claimLocks(context, style, heldLocks(last.slice(HELD_MARK.length)))
    : undefined;
}

/** How a transaction ended: undefined when it is committed, else the ErrorResponse for the client. */
export type CommitError = Buffer | undefined;

const PREPARE_HINT =
  'The transaction did something that PREPARE TRANSACTION refuses, such as changing a foreign table of postgres_fdw, or WITH HOLD outside a transaction block. Do that in a transaction of its own that changes no data. For NOTIFY in a function use pg_notify().';

/**
 * Ends the open transaction: plainly when it wrote nothing, else by PREPARE TRANSACTION and the coordinator's decision. The
 * server's session is idle afterwards, whatever the end.
 */
export function* commitTransaction(context: Context, style: Style, asked: InjectedSegment): Procedure<CommitError> {
  yield* answered(asked);
  const row = asked.rows.at(0);
  if (context.aborted !== undefined) return yield* giveUp(context, style, takeAbort(context));
  if (asked.failed !== undefined || row === undefined)
    return yield* giveUp(context, style, context.transaction.onCommit?.failed ?? asked.failed);
  if (row.length === 1) return yield* commitOrdinary(context, style, row[0]);
  const claims = readClaims(row[0]);
  if (claims !== undefined) return yield* commitClaims(context, style, claims);
  if (row[0] === SHARED_OBJECTS) {
    const error = yield* tellSharedObjects(context, style);
    if (error !== undefined) return yield* giveUp(context, style, failureOf(context, error));
    return yield* commitTransaction(context, style, askClosely(context, style, false, true));
  }
  context.setsSequences = false;
  const wrote = row[0] !== null && row[0] !== TEMPORARY_TABLES;
  if (wrote) context.isSerializable = row[2] === 'serializable';
  const refusal =
    (yield* claimHidden(context, style, row)) ??
    (!wrote ? undefined : (refusalOf(context, row) ?? context.commits.refusal()));
  if (refusal !== undefined) {
    context.hooks.count('refused');
    return yield* giveUp(context, style, errorResponse(refusal));
  }
  if (!wrote) return yield* commitRead(context, style);
  return yield* commitWrite(context, style, row[1]);
}

/** By the answer to the short question. */
function* commitOrdinary(context: Context, style: Style, written: string | null): Procedure<CommitError> {
  if (written === '') return yield* commitRead(context, style);
  if (written === null || (context.transaction.isAskedAsConfined && !isConfined(context)))
    return yield* commitTransaction(context, style, askClosely(context, style));
  if (context.transaction.isAskedAsConfined) context.hooks.count('confined');
  context.isSerializable = false;
  const refusal = context.commits.refusal();
  if (refusal === undefined) return yield* commitWrite(context, style, written);
  context.hooks.count('refused');
  return yield* giveUp(context, style, errorResponse(refusal));
}

/** Something has to be done about the sequences that the transaction has used. */
function* commitClaims(context: Context, style: Style, { told, lost, due }: SequenceClaims): Procedure<CommitError> {
  if (lost !== undefined) {
    context.noteLoss();
    yield* rollBack(context, style);
    yield* extended(context, due);
    context.valuesLost = true;
    return errorResponse(valuesLost(lost));
  }
  const failed = told === undefined ? undefined : yield* tellClaims(context, style, told);
  if (failed !== undefined) return yield* giveUp(context, style, failureOf(context, failed));
  // Nobody waits for that: there are enough left.
  for (const relation of due) void context.ddl.sequences?.extend(context.database, relation);
  return yield* commitTransaction(context, style, askClosely(context, style, false, true));
}

/** Another node's transaction may have come first meanwhile. */
function* listeningOf(context: Context, style: Style): Procedure<readonly string[] | Buffer> {
  const due = yield* dueListening(context, style);
  return takeAbort(context) ?? due;
}

function* commitRead(context: Context, style: Style): Procedure<CommitError> {
  const due = yield* listeningOf(context, style);
  if (Buffer.isBuffer(due)) return yield* giveUp(context, style, due);
  const listening = due.map((sql) => context.inject(style, sql));
  const commit = context.injectFixed(style, 'COMMIT');
  yield* answered(...listening, commit);
  const refused = listening.find(({ failed }) => failed !== undefined)?.failed;
  if (refused !== undefined) return yield* giveUp(context, style, refused);
  if (commit.failed === undefined) context.link.keepReadOnly();
  context.forgetTransaction();
  context.hooks.count('read_only');
  return commit.failed === undefined ? undefined : failureOf(context, commit.failed);
}

/** `written`: synchronous_commit, and whether the transaction has to be held (catalog/sql/held.ts). */
function* commitWrite(context: Context, style: Style, written: string | null): Procedure<CommitError> {
  const refusal = parkingRefusal(context);
  if (refusal !== undefined) return yield* giveUp(context, style, errorResponse(refusal));
  const { homeTerm, parkAs } = context.transaction;
  const held = isToBeHeld(context, written) ? yield* readyToHold(context, style) : undefined;
  if (Buffer.isBuffer(held)) return yield* giveUp(context, style, failureOf(context, held));
  const listening = yield* listeningOf(context, style);
  if (Buffer.isBuffer(listening)) return yield* giveUp(context, style, listening);
  const gid = context.transactionName();
  const { link, hooks } = context;
  context.committing = true;
  const { locksSince } = context;
  if (locksSince !== undefined) context.locks.carry(gid, locksSince);
  if (held !== undefined) {
    // Whatever could hit its COMMIT later has to hit something before.
    yield* uncancelled(context);
    while (context.backend.clientCancels > 0) yield;
    context.held = gid;
  }
  const end =
    held === undefined
      ? `PREPARE TRANSACTION ${literal(gid)}`
      : `SELECT multimaster.hold(${literal(context.ddl.held?.(held.xid, gid) ?? '')})`;
  const level = written?.endsWith('remote_apply') === true ? 'remote_apply' : 'on';
  if (listening.length > 0) context.commits.holdNotifications?.(context.database, gid);
  const pending = context.commits.begin({
    gid,
    database: context.database,
    level,
    serializable: homeTerm,
    held,
    parkAs,
  });
  let outcome: CommitOutcome | undefined;
  void pending.outcome.then((value) => {
    outcome = value;
    context.wake();
  });
  if (pending.known !== undefined) yield* awaited(context, pending.known);
  const prepare = context.inject(style, end);
  yield* answeredOrLost(context, prepare);
  const error = prepareError(context, prepare);
  pending.prepared(error);
  if (error !== undefined) held?.lose();
  if (error !== undefined && listening.length > 0) void context.commits.releaseNotifications?.(context.database, gid);
  if (error !== undefined && !context.backend.isLost) {
    context.committing = false;
    context.held = undefined;
    context.forgetTransaction();
    hooks.count('aborted');
    if (link.status !== 'I') return yield* giveUp(context, style, prepare.failed);
    const failed = prepare.failed ?? errorResponse(error);
    return parkAs === undefined ? explained(failed) : failed;
  }
  if (held !== undefined && error === undefined) yield* held.serve(pending);
  while (outcome === undefined) yield;
  context.committing = false;
  context.held = undefined;
  if (outcome.type === 'committed') {
    context.noteCommit();
    link.keepReadOnly();
    reportToken(context, outcome.index);
    if (context.backend.mayListen) yield* listenAndHear(context, style, gid, listening);
    yield* claimLateSequences(context, style);
  } else if (outcome.error.sqlstate === '40001') context.noteLoss();
  context.forgetTransaction();
  hooks.count(outcome.type);
  return outcome.type === 'committed' ? undefined : errorResponse(outcome.error);
}

/**
 * A connection that breaks before the answer leaves open whether the transaction is prepared: class 08 says so to the
 * coordinator.
 */
function prepareError(context: Context, prepare: InjectedSegment): PgError | undefined {
  if (
    prepare.done &&
    prepare.error === undefined &&
    context.held === undefined &&
    prepare.tag !== 'PREPARE TRANSACTION'
  ) {
    return new PgError('40000', `PREPARE TRANSACTION was answered by ${prepare.tag}`);
  }
  if (prepare.done) return prepare.error;
  return context.backend.isLost
    ? new PgError('08006', 'connection to the server was lost during PREPARE TRANSACTION')
    : undefined;
}

function explained(failed: Buffer): Buffer {
  return readSqlState(failed) === '0A000' ? editError(failed, () => undefined, { H: PREPARE_HINT }) : failed;
}

/** Rolls back what is open and hands the error on. */
export function* giveUp(context: Context, style: Style, error: CommitError): Procedure<CommitError> {
  yield* rollBack(context, style);
  return error ?? errorResponse(new PgError('XX000', 'the server did not tell whether the transaction wrote'));
}

export function* rollBack(context: Context, style: Style): Procedure {
  const lost = context.aborted?.told === true;
  if (lost) {
    context.noteLoss();
    context.hooks.count('victim');
  }
  yield* uncancelled(context);
  yield* settled(context);
  while (context.link.status !== 'I' && !context.backend.isLost) {
    yield* answered(context.injectFixed(style, 'ROLLBACK'));
    // Who is in another's way may be told so at any time: a cancel request can hit even this.
    yield* uncancelled(context);
  }
  // Not before: until it is rolled back it is in the way, and would be aborted once more.
  if (lost) context.aborted = undefined;
  context.forgetTransaction();
}

/** The error of a lost conflict, for the client, before the transaction is rolled back; undefined where none was lost. */
export function takeAbort(context: Context): Buffer | undefined {
  const { aborted } = context;
  if (aborted === undefined) return undefined;
  aborted.told = true;
  return errorResponse(aborted.error);
}

/** What the client is told where a statement of the session's own has failed, which a lost conflict may be behind. */
export function failureOf(context: Context, failed: Buffer): Buffer {
  return takeAbort(context) ?? failed;
}
