import { PgError } from '../../../runtime/errors.ts';
import { mayCallLockFunction, RELEASED } from '../../../sql/advisory-locks/advisory.ts';
import { answered, refused } from '../../context.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import type { HeldLock } from '../../../ports/locks.ts';
import { errorOfCheck, heldLocks, HELD_SQL } from './held.ts';
import { refuseOidKeys } from './oid-check.ts';
import { waitFor } from '../../wait.ts';
import { refuseWrite, type ReadmissionContext } from '../membership/readmission.ts';

export type AdvisoryContext = ReadmissionContext & ContextWith<'advisory' | 'fail' | 'queriesMayLock'>;

/**
 * Prepares for a statement that may take "unforeseen" advisory locks. These are locks whose keys cannot be read from
 * the statement's text, because they are taken in a function, a trigger or a WHERE clause, or once for each row.
 *
 * PostgreSQL grants such locks first, and the cluster confirms them before the client gets its reply. If another node
 * holds one of them, the transaction is rolled back as after any other conflict. That is rare, because the proxy takes
 * other nodes' locks on this server before the statement begins (cluster/advisory-locks/lock-stand-in.ts).
 */
export function* beginUnforeseen(context: AdvisoryContext): Coroutine {
  const { advisory, backend, wake } = context;
  advisory.track({
    backend: backend.pid,
    wake,
    // Called if the cluster detects a deadlock. The statement waits in PostgreSQL, but PostgreSQL cannot detect a cycle
    // that spans several nodes.
    failed: (error) => context.fail(error),
  });
  if (!advisory.isReady) yield* waitFor(context, 'advisory stand-ins', { isOver: () => advisory.isReady });
}

const DEFINES_ROUTINE = /\b(?:create|replace)\s+(?:function|procedure)\b/i;

/**
 * Checks whether the object that a statement is about to define may take advisory locks. If so, the session remembers
 * that until the end of the transaction or session, as `scope` says. Side-effect analysis would miss the object,
 * because it sees neither uncommitted nor temporary objects.
 */
export function* recordDefinition(context: AdvisoryContext, sql: Buffer, scope: 'transaction' | 'session'): Coroutine {
  const { advisoryIfUsed, classifier, transaction } = context;
  if (!classifier.followsLocks) return;
  const source = context.decode(sql, 0, sql.length);
  // Just after a schema change, side-effect analysis is out of date. The new object may then call a function that
  // releases advisory locks, but is not yet in `lockingFunctions`.
  const mayRelease = classifier.changingSince !== undefined && advisoryIfUsed?.any === true;
  // Side-effect analysis never sees a temporary routine, so the routine must be classified here. If it may call
  // functions that have not been analyzed yet, assume that it takes advisory locks.
  const isAnalysisBehind = classifier.changingSince !== undefined || transaction.advisory.definesLocks;
  const mayTake = isAnalysisBehind && scope === 'session' && DEFINES_ROUTINE.test(source);
  if (!mayRelease && !mayTake && !mayCallLockFunction(source, classifier.lockingFunctions)) return;
  if (scope === 'session') context.backend.temporary.definedLockingObject();
  else transaction.advisory.definedLockingObject();
  if (!context.advisory.isTracking) yield* beginUnforeseen(context);
}

/**
 * Queries the backend's locks after a statement, and has the cluster confirm the new ones. Returns an error if the
 * statement must be rolled back.
 */
export function* confirmUnforeseen(
  context: AdvisoryContext,
  style: Style,
  statement?: Buffer,
): Coroutine<PgError | undefined> {
  const query = context.injectFixed(style, HELD_SQL);
  yield* answered(query);
  if (query.failed === undefined)
    return yield* confirmLocks(context, style, heldLocks(query.rows.at(0)?.[0] ?? null), statement);
  context.advisory.markDirty();
  return errorOfCheck(context, query);
}

/**
 * Requests from the cluster each of the backend's locks (`held`) that only PostgreSQL has granted so far. Returns an
 * error if the statement must be rolled back. `statement` is its text, if that is known.
 */
export function* confirmLocks(
  context: AdvisoryContext,
  style: Style,
  held: readonly HeldLock[],
  statement?: Buffer,
): Coroutine<PgError | undefined> {
  const { advisory } = context;
  const newLocks = held.filter((lock) => !advisory.has(lock));
  const hasReleased = held.length - newLocks.length < advisory.held.length;
  if (hasReleased) advisory.markDirty();
  // A transaction-level lock can end early only by a rollback to a savepoint, which also undoes the work under it.
  const released = advisory.takeUnconfirmed(newLocks).find(({ isOfSession }) => isOfSession);
  let error = released && releasedEarly(released);
  error ??= yield* refuseOidKeys(context, style, newLocks, statement);
  for (const lock of newLocks) {
    if (error !== undefined) break;
    error = yield* confirmLock(context, lock);
  }
  if (newLocks.length > 0) {
    advisory.endWithTransaction();
    advisory.markDirty();
  }
  if (error === undefined) advisory.markConfirmed();
  else advisory.disown(newLocks);
  return error;
}

const releasedEarly = ({ key }: HeldLock): PgError =>
  new PgError('0A000', RELEASED.reason, {
    detail: `Advisory lock ${key} was released before the other nodes knew of it.`,
    hint: RELEASED.hint,
  });

function* confirmLock(context: AdvisoryContext, lock: HeldLock): Coroutine<PgError | undefined> {
  const { advisory } = context;
  const refusal = refuseWrite(context);
  if (refusal !== undefined) return refusal;
  const wait = advisory.confirm(lock, context.wake);
  if (wait === undefined) return untrackedError(context, lock);
  yield* waitFor(context, 'advisory confirmation', { isOver: () => wait.result !== undefined });
  if (wait.result === undefined) wait.cancel(conflict(lock));
  const { result } = wait;
  if (result === 'granted' || result === 'doubtful') advisory.granted(lock);
  if (result === 'granted') return undefined;
  // A deadlock (40P01) here means that the cluster has granted the lock to another session of this node, which waits
  // for this session in PostgreSQL. The client gets a serialization failure for that.
  if (result instanceof PgError && result.sqlstate !== '40P01') return result;
  return conflict(lock);
}

/**
 * Returns a serialization failure to report in place of a unique violation, if another node may have held the
 * statement's advisory lock at the same time. Applications take such locks to prevent duplicates, so the violation may
 * have happened only because both nodes held the lock. That cannot be verified, because a failed statement's locks are
 * never checked with the cluster.
 */
export function duplicateUnderLock(context: AdvisoryContext, sqlstate: string, message: Buffer): PgError | undefined {
  if (sqlstate !== '23505' || context.classifier.changingSince !== undefined) return undefined;
  return context.advisory.mayHaveCaused(message.toString('latin1')) ? conflict() : undefined;
}

/** Returns the error for a lock that the proxy did not expect. After a schema change, a retry will expect it. */
export const untrackedError = ({ classifier }: Pick<AdvisoryContext, 'classifier'>, lock: HeldLock): PgError =>
  classifier.changingSince === undefined ? UNTRACKED_LOCK : conflict(lock);

const UNTRACKED_LOCK = refused(
  'the transaction took an advisory lock that the proxy could not coordinate, and that is valid only on this node',
  'Take it by SELECT pg_advisory_xact_lock(…), or set advisory_locks to local in the configuration of the nodes.',
);

const conflict = (lock?: HeldLock): PgError =>
  new PgError('40001', 'could not serialize access due to concurrent use of an advisory lock', {
    detail:
      `Another node took ${lock === undefined ? 'an advisory lock' : `advisory lock ${lock.key}`} at the ` +
      'same time.',
    hint: 'Retry the transaction.',
  });

/**
 * Unlocks the session-level locks of a rolled-back statement, which ROLLBACK does not release. PostgreSQL counts how
 * often a lock was taken, so each is unlocked until pg_locks no longer shows it. Must not be called in a failed
 * transaction.
 */
export function* unlockDisowned(context: AdvisoryContext, style: Style): Coroutine {
  const { advisory } = context;
  for (const lock of advisory.takeDisowned()) {
    const call = `pg_catalog.pg_advisory_unlock${lock.shared ? '_shared' : ''}(${argumentsOf(lock)})`;
    while (yield* holds(context, style, lock)) {
      const unlock = context.inject(style, `SELECT ${call}`);
      yield* answered(unlock);
      // What remains is a transaction-level lock.
      if (unlock.rows.at(0)?.[0] === 'f') break;
    }
  }
}

function* holds(context: AdvisoryContext, style: Style, lock: HeldLock): Coroutine<boolean> {
  const query = context.injectFixed(style, HELD_SQL);
  yield* answered(query);
  return heldLocks(query.rows.at(0)?.[0] ?? null).some((one) => one.key === lock.key && one.shared === lock.shared);
}

/**
 * Formats a lock's key as typed SQL arguments. The numbers are quoted because a cast binds tighter than a minus sign,
 * so an unquoted -2147483648::int4 would overflow.
 */
function argumentsOf({ key }: Pick<HeldLock, 'key'>): string {
  const parts = key.split(',');
  const type = parts.length === 1 ? 'int8' : 'int4';
  return parts.map((part) => `'${BigInt(part)}'::pg_catalog.${type}`).join(', ');
}
