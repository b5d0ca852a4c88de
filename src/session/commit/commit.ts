import type { PendingCommit } from '../../ports/commits.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import { editError, errorResponse, readSqlState } from '../../wire/backend-messages.ts';
import type { Style } from '../backend/injected.ts';
import type { InjectedSegment } from '../backend/segments.ts';
import { answered, answeredOrLost, refused } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { releaseLocks } from '../features/advisory-locks/taking.ts';
import { confirmLocks } from '../features/advisory-locks/unforeseen.ts';
import { staysUnprepared, beginUnprepared } from '../features/transactions/unprepared.ts';
import type { UnpreparedInSession } from '../features/transactions/unprepared.ts';
import { allocateLateSequences } from '../features/transactions/final-check.ts';
import { dueListening, listen, listenAndDeliver } from '../features/notifications/listening.ts';
import { commitAndFindNotify } from '../features/notifications/local-notify.ts';
import { clientPrepareRefusal } from '../features/transactions/client-prepare-refusal.ts';
import { cursorRefusal } from '../features/transactions/read-only-cursors.ts';
import { reportToken } from '../features/reads/reads.ts';
import { renewBlocks, completeAllocations } from '../features/sequences/sequences.ts';
import { checkValues } from '../features/sequences/values.ts';
import { admitSerializable } from '../features/lease/serializable.ts';
import { sendSharedObjects } from '../features/schema/shared-objects.ts';
import { applyOnCommit, isOnCommitDue, terminateBeforeOnCommit } from '../features/temporary/temporary-tables.ts';
import { injectOnBehalf, onBehalf } from '../query/client-request.ts';
import { awaitDecoder, mayBeLarge } from './decoder-backlog.ts';
import { readCursors, readModes, readProbe, sendFullProbe } from './probe.ts';
import type { Probe, ProbeResult, Written } from './probe.ts';
import { failureOf, abortWith, rollBack, takeAbort } from './rollback.ts';
import type { CommitError } from './rollback.ts';
import { redactDetail, showsRow } from './violation.ts';
import { readTimeout, waitFor, watch, waitForResult } from '../wait.ts';
import {
  needsReadmission,
  refuseUntilReadmitted,
  refuseWrite,
  WAS_OUTSIDE_CLUSTER,
} from '../features/membership/readmission.ts';
import { hasUsedSequence, mayHaveStaleValues } from '../features/sequences/outside-cluster.ts';

/**
 * Commits the open transaction, for which `probe` has already been sent. A transaction that wrote nothing gets a plain
 * COMMIT. Any other is prepared, and the coordinator decides its outcome. The backend is idle afterwards in every case.
 */
export function* commitTransaction(context: Context, style: Style, probe: Probe): Coroutine<CommitError> {
  yield* answered(probe);
  if (context.phase.isAborted()) return yield* abortWith(context, style, takeAbort(context));
  const result = readProbe(context, probe);
  if (result.type === 'failed') return yield* abortWith(context, style, result.error);
  const onFollower = result.type === 'written' && context.commits.isFollower ? context.commits.refusal() : undefined;
  if (onFollower !== undefined) return yield* refuse(context, style, onFollower);
  const cursors = result.type === 'written' ? undefined : readCursors(probe);
  const cursorError = cursors && (yield* cursorRefusal(context, cursors, readModes(probe).readOnly));
  if (cursorError !== undefined) return yield* refuse(context, style, cursorError);
  if (result.type === 'written') context.modes.writeProbed(result);
  if (result.type !== 'read-only' && result.type !== 'inconclusive') {
    context.membership.willCommitWrite();
    if (needsReadmission(context)) return yield* abortUntilReadmitted(context, style);
  }
  if (result.type !== 'written' && result.type !== 'read-only') return yield* probeAgain(context, style, result);
  const hasStaleValues = mayHaveStaleValues(context) && (yield* hasUsedSequence(context, style));
  if (hasStaleValues !== false) {
    if (hasStaleValues !== true) return yield* abortWith(context, style, failureOf(context, hasStaleValues));
    if (needsReadmission(context)) return yield* abortUntilReadmitted(context, style);
    return yield* refuse(context, style, refuseWrite(context) ?? WAS_OUTSIDE_CLUSTER);
  }
  const hasUses = result.sequences.length > 0 || context.transaction.sequenceTurn.hasRead;
  const lost = hasUses ? yield* checkValues(context, style, result.sequences) : undefined;
  if (lost !== undefined) return lost;
  if (result.type === 'written') {
    if (result.isFastPath) context.hooks.count('confined');
    const error = mayBeLarge(context) ? yield* awaitDecoder(context, style) : undefined;
    if (error !== undefined) return yield* abortWith(context, style, error);
  }
  const statement = context.transaction.endedBy?.bytes;
  let refusal = result.advisoryLocks && (yield* confirmLocks(context, style, result.advisoryLocks, statement));
  if (result.type === 'written') refusal ??= writeRefusal(context, result);
  if (refusal !== undefined) return yield* refuse(context, style, refusal);
  return yield* result.type === 'written' ? commitWrite(context, style, result) : commitRead(context, style);
}

function refuse(context: Context, style: Style, refusal: PgError): Coroutine<CommitError> {
  context.hooks.count('refused');
  return abortWith(context, style, errorResponse(refusal));
}

/** Rolls back a write on a node outside the cluster, and delays its error until a retry can succeed. */
function* abortUntilReadmitted(context: Context, style: Style): Coroutine<CommitError> {
  context.hooks.count('refused');
  yield* rollBack(context, style);
  return errorResponse(yield* refuseUntilReadmitted(context));
}

/**
 * Commits a transaction that wrote, on all nodes: registers it with the coordinator, runs PREPARE TRANSACTION, and
 * waits for the outcome. COMMIT PREPARED is run by the node's committer, not by this session.
 */
function* commitWrite(context: Context, style: Style, written: Written): Coroutine<CommitError> {
  const features = usesFeatures(context, written) ? yield* setUpFeatures(context, style, written) : NO_FEATURES;
  if (Buffer.isBuffer(features)) return yield* abortWith(context, style, features);
  const timeout = readsTimeoutEarly(context) ? yield* readTimeout(context, style) : undefined;
  if (context.router !== undefined)
    yield* context.router.beforeCommit(context.ensureGid(), features.unprepared !== undefined);
  if (context.phase.isAborted()) return yield* abortWith(context, style, takeAbort(context));
  const { unprepared, listening } = features;
  const { commits, database, possibleLocks } = context;
  const { leaseTerm } = context.transaction.lease;
  const clientName = context.transaction.clientPrepared?.name;
  const gid = context.ensureGid();

  const { sequenceTurn } = context.transaction;
  sequenceTurn.willPrepare();
  context.phase.beginCommit();
  const endsAllLocks = context.advisoryIfUsed?.allEndWithTransaction === true && written.advisoryLocks === undefined;
  const releasesEarly = endsAllLocks && unprepared === undefined && clientName === undefined;
  if (releasesEarly) context.advisory.releaseWith(gid);
  if (possibleLocks !== undefined) context.locks.carry(gid, possibleLocks);
  const sql =
    unprepared === undefined ? onBehalf(context, `PREPARE TRANSACTION ${literal(gid)}`) : yield* unprepared.begin(gid);
  if (listening.length > 0) commits.holdNotifications?.(database, gid);
  const replay = { isBlocked: false };
  const onBlocked = (): void => {
    replay.isBlocked = true;
    context.wake();
  };
  const { level } = written;
  const pending = commits.begin({
    gid,
    database,
    level,
    serializable: leaseTerm,
    unprepared,
    times: context.transaction.times,
    clientName,
    timeout,
    onBlocked,
  });
  context.phase.handedToCoordinator(pending);
  const decision = watch(context, pending.outcome);
  if (pending.known !== undefined) yield* waitForResult(context, 'commit protocol', pending.known);

  const prepare = context.inject(style, sql);
  const unconfirmed = context.router && (yield* context.router.confirmCommit(gid));
  yield* answeredOrLost(context, prepare);
  const error = prepareError(context, prepare);
  pending.prepared(error ?? unconfirmed);
  if (error !== undefined) {
    abandonFeatures(context, gid, features);
    if (!context.backend.isLost) return yield* endAfterFailedPrepare(context, style, prepare, error);
  } else if (unconfirmed !== undefined) abandonFeatures(context, gid, features);
  else if (unprepared !== undefined) yield* unprepared.serve(pending);

  yield* waitFor(context, 'commit protocol', { isOver: () => decision.isOver() || replay.isBlocked });
  if (!decision.isOver()) {
    if (unprepared === undefined) yield* awaitReplay(context, style, pending, decision.isOver);
    yield* waitFor(context, 'commit protocol', decision);
  }
  let outcome = decision.value();
  context.phase.endCommit();
  if (outcome.type === 'aborted') context.membership.commitFailed(outcome.error);
  if (outcome.type === 'committed') {
    context.retries.committed();
    if (sequenceTurn.defined !== undefined) context.ddl.sequenceMover?.changed(database, sequenceTurn.defined.names);
    context.link.keepReadOnly();
    if (isOnCommitDue(context)) yield* applyOnCommit(context, style);
    if (hasStepsAfterCommit(context)) yield* afterCommit(context, style, gid, outcome.index, listening);
  } else if (outcome.error.sqlstate === '40001') context.recordLoss();
  else if (showsRow(outcome.error)) outcome = { ...outcome, error: yield* redactDetail(context, style, outcome.error) };
  context.hooks.count(outcome.type);
  if (outcome.type === 'unknown' && isOnCommitDue(context)) yield* terminateBeforeOnCommit(context, outcome.error);
  context.resetTransaction();
  if (endsAllLocks && outcome.type === 'committed') context.transaction.advisory.beginWithoutLocks();
  // A later statement of the same request must not count on locks that another node may have by now.
  if (releasesEarly && outcome.type !== 'aborted') yield* releaseLocks(context, context.advisory.held);
  return outcome.type === 'committed' ? undefined : errorResponse(outcome.error);
}

/** Commits a transaction that wrote nothing, on this node alone. */
function* commitRead(context: Context, style: Style): Coroutine<CommitError> {
  const due = context.transaction.isMarked('listens') ? yield* dueListening(context, style) : NO_FEATURES.listening;
  if (Buffer.isBuffer(due)) return yield* abortWith(context, style, failureOf(context, due));
  if (context.phase.isAborted()) return yield* abortWith(context, style, takeAbort(context));
  context.router?.willCommitRead();
  const sendCommit = (): InjectedSegment => injectOnBehalf(context, style, 'COMMIT');
  const { commit, stayedLocal } = yield* commitAndFindNotify(context, style, sendCommit);
  if (commit.failed === undefined) {
    context.link.keepReadOnly();
    if (isOnCommitDue(context)) yield* applyOnCommit(context, style);
  }
  // These follow the COMMIT, because their trace would hide that of a NOTIFY.
  const error = commit.failed === undefined ? ((yield* listen(context, style, due)) ?? stayedLocal) : undefined;
  context.resetTransaction();
  context.hooks.count('read_only');
  return commit.failed === undefined ? error && errorResponse(error) : failureOf(context, commit.failed);
}

const WITH_HOLDABLE_CURSOR = refused(
  'this cursor WITH HOLD is not supported in a transaction with savepoints in a coordinated database',
  'Declare the cursor outside a function, or in a transaction without savepoints.',
);

/** Returns the reason, if any, why a transaction that wrote must not commit. */
function writeRefusal(context: Context, written: Written): PgError | undefined {
  if (written.hasHoldableCursor) return WITH_HOLDABLE_CURSOR;
  const { refusal } = context.backend.attemptTraces;
  if (refusal !== undefined && context.transaction.lease.claim?.hasUsedSavepoint === true) return refusal;
  return (written.isSerializable ? admitSerializable(context) : undefined) ?? refuseWrite(context);
}

/**
 * Returns the error of PREPARE TRANSACTION, if any. If the connection broke before the reply, the transaction may still
 * have been prepared. The coordinator recognizes that case by SQLSTATE class 08.
 */
function prepareError(context: Context, prepare: InjectedSegment): PgError | undefined {
  if (!prepare.done) return new PgError('08006', 'connection to the server was lost during PREPARE TRANSACTION');
  if (prepare.failed !== undefined) return prepare.error;
  if (context.phase.unprepared !== undefined || prepare.tag === 'PREPARE TRANSACTION') return undefined;
  return new PgError('40000', `PREPARE TRANSACTION was answered by ${prepare.tag}`);
}

const PREPARE_HINT =
  'The transaction did something that PREPARE TRANSACTION refuses, such as changing a foreign table of ' +
  'postgres_fdw, or WITH HOLD in a function. Do that in a separate transaction that changes no ' +
  'data. For NOTIFY in a function, use pg_notify().';

/** Ends a transaction that the server refused to prepare. */
function* endAfterFailedPrepare(
  context: Context,
  style: Style,
  prepare: InjectedSegment,
  error: PgError,
): Coroutine<CommitError> {
  const isClientPrepared = context.transaction.clientPrepared !== undefined;
  context.phase.endCommit();
  context.resetTransaction();
  context.hooks.count('aborted');
  if (context.link.status !== 'I') return yield* abortWith(context, style, prepare.failed);
  const failed = prepare.failed ?? errorResponse(error);
  if (isClientPrepared || readSqlState(failed) !== '0A000') return failed;
  return editError(failed, () => undefined, { H: PREPARE_HINT });
}

// ---- extra steps for features; a plain write needs none of them

/**
 * Restarts the commit with a full probe. First allocates sequence values, or sends changes of roles and databases, if
 * the previous probe's `result` calls for that.
 */
function* probeAgain(
  context: Context,
  style: Style,
  result: Extract<ProbeResult, { type: 'inconclusive' | 'sequences' | 'shared-objects' }>,
): Coroutine<CommitError> {
  if (result.type === 'sequences') {
    const error = yield* completeAllocations(context, style, result.allocations);
    if (error !== undefined) return error;
  } else if (result.type === 'shared-objects') {
    const error = yield* sendSharedObjects(context, style);
    if (error !== undefined) return yield* abortWith(context, style, failureOf(context, error));
  }
  const sequencesChecked = result.type !== 'inconclusive';
  const failure = yield* commitTransaction(context, style, sendFullProbe(context, style, { sequencesChecked }));
  if (result.type === 'sequences') yield* renewBlocks(context, result.allocations);
  return failure;
}

/**
 * Whether lock_timeout and statement_timeout must be read before PREPARE TRANSACTION, because it discards the values of
 * SET LOCAL. They are read early if the session uses SET LOCAL for them, or if the replay will lock tables.
 */
const readsTimeoutEarly = ({ transaction, gate, backend }: Context): boolean =>
  (backend.usesLocalTimeouts || (transaction.lease.hasPriority && transaction.hasTableLockPriority)) &&
  gate === undefined;

/**
 * Waits while the transaction's replay is blocked by a table lock on another node. A timeout or cancel request rolls
 * the transaction back, just as it would end a lock wait on a single server.
 */
function* awaitReplay(context: Context, style: Style, pending: PendingCommit, isOver: () => boolean): Coroutine {
  if (context.backend.isLost) return;
  const timeout = readsTimeoutEarly(context) ? undefined : yield* readTimeout(context, style);
  if (timeout !== undefined) pending.interrupt(timeout.error, timeout.after);
  const error = yield* waitFor(context, 'blocked replay', {
    isOver,
    keepActive: { style, comment: 'COMMIT: waiting for a table lock', avoidsSnapshot: false },
  });
  if (error !== undefined) pending.interrupt(error);
}

/** The state that optional features add to the commit of a write. */
interface Features {
  /** Set if the transaction stays open and unprepared until the outcome is known. */
  readonly unprepared: UnpreparedInSession | undefined;
  /** The LISTEN and UNLISTEN statements to run after the commit. */
  readonly listening: readonly string[];
}

const NO_FEATURES: Features = { unprepared: undefined, listening: [] };

function usesFeatures({ gate, transaction }: Context, written: Written): boolean {
  if (gate !== undefined || transaction.clientPrepared !== undefined || transaction.schema.renames) return true;
  return transaction.isMarked('unpreparable') || transaction.isMarked('listens') || written.mayNotPrepare;
}

/**
 * Sets up the features that the commit needs, before the transaction is registered with the coordinator. Returns an
 * ErrorResponse if the transaction must be rolled back.
 */
function* setUpFeatures(context: Context, style: Style, written: Written): Coroutine<Features | Buffer> {
  const refusal = clientPrepareRefusal(context);
  if (refusal !== undefined) return errorResponse(refusal);
  const unprepared = staysUnprepared(context, written.mayNotPrepare)
    ? yield* beginUnprepared(context, style)
    : undefined;
  if (Buffer.isBuffer(unprepared)) return failureOf(context, unprepared);
  const listening = context.transaction.isMarked('listens') ? yield* dueListening(context, style) : [];
  return Buffer.isBuffer(listening) ? failureOf(context, listening) : { unprepared, listening };
}

/**
 * Cleans up after a failure of PREPARE TRANSACTION, or of the statement that an unprepared transaction runs in its
 * place.
 */
function abandonFeatures(context: Context, gid: Gid, { unprepared, listening }: Features): void {
  unprepared?.lose();
  if (listening.length > 0) void context.commits.releaseNotifications?.(context.database, gid);
}

const hasStepsAfterCommit = ({ reads, backend, classifier }: Context): boolean =>
  reads.level === 'session' || backend.mayListen || classifier.defersTriggers !== false;

/**
 * Runs between a successful commit and the reply to the client: reports the token for multimaster.read_after, applies
 * LISTEN and UNLISTEN, and completes sequence allocations.
 */
function* afterCommit(
  context: Context,
  style: Style,
  gid: Gid,
  index: LogIndex,
  listening: readonly string[],
): Coroutine {
  reportToken(context, index);
  if (context.backend.mayListen) yield* listenAndDeliver(context, style, gid, listening);
  yield* allocateLateSequences(context, style);
}
