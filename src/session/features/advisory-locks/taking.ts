import type { AcquireOptions } from '../../../ports/locks.ts';
import { isTaking, type LockCall, type LockStatement } from '../../../sql/kinds.ts';
import { DENIED_SETTING, keysSql } from '../../../sql/advisory-locks/advisory.ts';
import { PgError } from '../../../runtime/errors.ts';
import { errorResponse, noticeResponse } from '../../../wire/backend-messages.ts';
import { answered, settled, CANCELLED } from '../../context.ts';
import type { Coroutine } from '../../context.ts';
import { literal } from '../../../runtime/sql-text.ts';
import { statementWith } from '../../backend/injected.ts';
import type { Style } from '../../backend/injected.ts';
import { readParameterTypes, readParameters } from '../../../wire/frontend-fields.ts';
import { InjectedSegment } from '../../backend/segments.ts';
import type { HeldLock } from '../../../ports/locks.ts';
import { failureOf } from '../../commit/rollback.ts';
import { heldLocks, HELD_SQL } from './held.ts';
import { beginUnforeseen, unlockDisowned, type AdvisoryContext } from './unforeseen.ts';
import { toMilliseconds, waitFor } from '../../wait.ts';
import { refuseWrite } from '../membership/readmission.ts';

/** The indexes of the statement's pg_try_advisory_* calls that the cluster has denied, or an ErrorResponse. */
export type Taken = { readonly denied: ReadonlySet<number> } | { readonly error: Buffer };

/**
 * Sends a query that evaluates the keys of a statement's lock calls; see `keysSql`. If the keys use parameters,
 * `client` supplies the Bind message and the parameter types from the Parse message.
 */
export function queryKeys(
  context: AdvisoryContext,
  style: Style,
  locks: LockStatement,
  client?: { readonly bind: Buffer; readonly types: Buffer },
): InjectedSegment {
  const sql = keysSql(locks);
  if (client === undefined || locks.parameters.length === 0) return context.inject(style, sql);
  const types = readParameterTypes(client.types);
  // A malformed Bind yields NULL parameters, which lock nothing. The server reports the error when it gets the Bind.
  const values = readParameters(client.bind) ?? [];
  const numbers = locks.parameters.map((number) => number - 1);
  const message = statementWith(
    context.encode(sql),
    numbers.map((number) => types[number] ?? 0),
    numbers.map((number) => values[number] ?? { binary: false, value: undefined }),
  );
  return context.link.add(new InjectedSegment(), message);
}

/**
 * Acquires a statement's advisory locks from the cluster, in the order of its calls, before the statement takes them in
 * PostgreSQL. If the result is an error, the statement must not run.
 */
export function* takeLocks(context: AdvisoryContext, locks: LockStatement, query: InjectedSegment): Coroutine<Taken> {
  yield* answered(query);
  const row = query.rows.at(0);
  // The query for the keys has failed, usually because a key is out of range. The statement would fail likewise.
  if (row === undefined)
    return {
      error: failureOf(context, query.failed ?? errorResponse(new PgError('XX000', 'could not read lock keys'))),
    };
  const refusal = locks.calls.some(isTaking) ? refuseWrite(context) : undefined;
  if (refusal !== undefined) return { error: errorResponse(notMember(refusal)) };
  const [lockTimeout, statementTimeout, deadlockTimeout] = row.slice(-4, -1).map(toMilliseconds);
  const backend = Number(row.at(-1));
  const idleTimeout = row.at(-5) ?? '0';
  const limits = { lockTimeout, statementTimeout, deadlockTimeout, backend, idleTimeout };
  const denied = new Set<number>();
  let column = 0;
  for (const [number, call] of locks.calls.entries()) {
    const values = row.slice(column, (column += call.key.length));
    // The lock functions are strict, so a call with a NULL key locks nothing.
    if (!isTaking(call) || values.includes(null)) continue;
    if (call.transaction) context.advisory.endWithTransaction();
    if (context.advisory.mixesLevels(values.join(), call.transaction)) {
      context.transaction.advisory.lockedAtBothLevels();
      context.transaction.mark('unpreparable');
    }
    const outcome = yield* take(context, { key: values.join(), shared: call.shared }, call, limits);
    if (outcome === 'denied') denied.add(number);
    else if (outcome !== undefined) return { error: errorResponse(outcome) };
  }
  return { denied };
}

function* take(
  context: AdvisoryContext,
  lock: { readonly key: string; readonly shared: boolean },
  { effect, transaction }: LockCall,
  { idleTimeout, ...limits }: Omit<AcquireOptions, 'wait'> & { readonly idleTimeout: string },
): Coroutine<'denied' | PgError | undefined> {
  const { advisory } = context;
  if (advisory.has(lock)) return undefined;
  const wait = advisory.acquire(lock, { wait: effect === 'lock', ...limits }, context.wake);
  const suspendsIdleTimeout = wait.result === undefined && idleTimeout !== '0' && context.link.status === 'T';
  // PostgreSQL sees an idle transaction while the proxy waits for the lock, and must not time it out.
  if (suspendsIdleTimeout) setIdleTimeout(context, '0');
  const conflict = yield* waitFor(context, 'advisory lock', {
    isOver: () => wait.result !== undefined,
    cancel: () => wait.cancel(CANCELLED),
  });
  if (suspendsIdleTimeout) setIdleTimeout(context, idleTimeout);
  if (conflict !== undefined) {
    wait.cancel(conflict);
    if (wait.result === 'granted') advisory.granted(lock);
    advisory.markDirty();
    return conflict;
  }
  if (wait.result === 'granted') {
    advisory.granted(lock, transaction);
    // The statement may fail before it takes the lock in PostgreSQL, so check pg_locks afterwards.
    advisory.markDirty();
    return undefined;
  }
  return wait.result === 'denied' || wait.result instanceof PgError ? wait.result : undefined;
}

/** Sets idle_in_transaction_session_timeout for the rest of the transaction. */
function setIdleTimeout(context: AdvisoryContext, value: string): void {
  const name = 'idle_in_transaction_session_timeout';
  context.inject('extended', `SELECT pg_catalog.set_config('${name}', ${literal(value)}, true)`);
}

function notMember({ detail, hint }: PgError): PgError {
  return new PgError('57P03', 'cannot take an advisory lock: this node is not a member of the cluster now', {
    detail,
    hint: hint ?? 'Connect to another node.',
  });
}

/**
 * Stores in a setting which pg_try_advisory_* calls of the next statement must return false. The caller clears the
 * setting afterwards, by passing an empty set.
 */
export function* setDenied(context: AdvisoryContext, denied: ReadonlySet<number>): Coroutine {
  const value = denied.size === 0 ? '' : `,${[...denied].join()},`;
  const sql = `SELECT pg_catalog.set_config('${DENIED_SETTING}', ${literal(value)}, false)`;
  yield* answered(context.inject('extended', sql));
}

/**
 * Releases in the cluster the locks that the backend no longer holds. Waits until the release is in the decision log,
 * so that the lock is available on every node once the client has its reply. Does nothing yet in a failed transaction,
 * where no query can run.
 */
export function* reconcileLocks(context: AdvisoryContext, style: Style): Coroutine {
  const { advisory } = context;
  if (!advisory.dirty) return;
  yield* settled(context);
  if (context.link.status === 'E') return;
  yield* unlockDisowned(context, style);
  const held = yield* backendLocks(context, style);
  advisory.markClean();
  if (held === undefined) {
    advisory.postpone();
    return;
  }
  const isHeld = (lock: { key: string; shared: boolean }): boolean =>
    held.some(({ key, shared }) => key === lock.key && shared === lock.shared);
  // A failed statement can leave session-level locks behind that the cluster has not granted yet.
  for (const lock of held.filter((one) => !advisory.has(one))) yield* confirmOrUnlock(context, style, lock);
  yield* releaseLocks(
    context,
    advisory.held.filter((lock) => !isHeld(lock)),
  );
}

/** Releases locks in the cluster, and waits until the decision log has the release. */
export function* releaseLocks(context: AdvisoryContext, locks: readonly HeldLock[]): Coroutine {
  const release = context.advisory.release(locks, context.wake);
  if (release !== undefined)
    yield* waitFor(context, 'advisory settlement', { isOver: () => release.result !== undefined });
}

/** Returns the backend's locks, or undefined if their query fails, for example because of statement_timeout. */
function* backendLocks(context: AdvisoryContext, style: Style): Coroutine<readonly HeldLock[] | undefined> {
  const { transaction } = context;
  // Avoid pg_locks if possible, because it copies the locks of all sessions.
  if (transaction.advisory.beganWithoutLocks && !transaction.hasRun && !context.advisory.isTracking) return [];
  const query = context.injectFixed(style, HELD_SQL);
  yield* answered(query);
  return query.failed === undefined ? heldLocks(query.rows.at(0)?.[0] ?? null) : undefined;
}

function* confirmOrUnlock(context: AdvisoryContext, style: Style, lock: HeldLock): Coroutine {
  if (!context.advisory.isTracking) yield* beginUnforeseen(context);
  const wait = context.advisory.confirm(lock, context.wake);
  if (wait !== undefined) yield* waitFor(context, 'advisory settlement', { isOver: () => wait.result !== undefined });
  if (wait?.result === 'granted' || wait?.result === 'doubtful') {
    context.advisory.granted(lock);
    return;
  }
  context.advisory.disown([lock]);
  yield* unlockDisowned(context, style);
  context.client.push(noticeResponse(notKept(lock.key)));
}

const notKept = (key: string): PgError =>
  new PgError('01000', `advisory lock ${key} was released because another node holds it`, {
    severity: 'WARNING',
    detail: 'The statement that took it has failed.',
  });
