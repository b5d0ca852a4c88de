// Implements `session.readmission_timeout`. A pool's health check succeeds on a node that cannot write, so the pool
// would keep its connections there. A write therefore waits for the node to rejoin, and otherwise ends its session.

import type { ReadWait } from '../../../ports/reads.ts';
import { PgError } from '../../../runtime/errors.ts';
import { isTaking, type StatementKind } from '../../../sql/kinds.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { waitFor } from '../../wait.ts';
import { LOCKS_LOST } from '../advisory-locks/session-locks.ts';

export type ReadmissionContext = ContextWith<'advisoryIfUsed' | 'membership' | 'readmissionTimeout' | 'reads'>;

/** The interval at which a waiting session checks whether the node accepts writes, in milliseconds. */
const POLL_INTERVAL = 100;

/** The error for a transaction that may have read outdated data before the node rejoined. */
export const WAS_OUTSIDE_CLUSTER = new PgError(
  '40001',
  'could not serialize access because this node was outside the cluster during the transaction',
  { hint: 'The transaction might succeed if retried.' },
);

/** Whether the node refuses writes, and this session's writes wait for its readmission. */
export const needsReadmission = ({ readmissionTimeout, commits, database, gate }: ReadmissionContext): boolean =>
  readmissionTimeout !== undefined && gate === undefined && commits.refusal(database) !== undefined;

/**
 * Whether a request counts as a write on a node outside the cluster. If the session cannot read there either, it fails
 * before it reaches a statement that is known to write, so every request that may lead to a write counts.
 */
export function countsAsWrite(
  context: ReadmissionContext,
  { statements, showsData }: { readonly statements: readonly StatementKind[]; readonly showsData: boolean },
): boolean {
  const { commits, membership, reads, link, transaction } = context;
  if (statements.some(needsMembership)) return true;
  const canRead = commits.readRefusal() === undefined && !(showsData && reads.level === 'strict');
  if (canRead) return false;
  if (membership.hasWritten) return true;
  if (link.clientReadOnly) return false;
  if (link.status === 'T') return transaction.accessMode !== 'read only';
  const begin = statements.find((kind) => kind.type === 'begin');
  if (begin !== undefined) return !begin.unchanged.includes('READ ONLY');
  return statements.some(({ type }) => type === 'write' || type === 'locking' || type === 'finish-prepared');
}

/** Whether a node outside the cluster refuses a statement before it runs. */
export function needsMembership(kind: StatementKind): boolean {
  if (kind.type === 'write') return kind.certain;
  if (kind.type === 'lock') return kind.locks.calls.some(isTaking);
  return kind.type === 'ddl' || (kind.type === 'job' && kind.job.action !== 'vacuum');
}

/**
 * Returns the error for a write if the node refuses writes. With `session.readmission_timeout`, a request that has had
 * no chance to wait gets an error that asks for a retry, and any other ends the session. The caller must fail the
 * statement in either case.
 */
export function refuseWrite(context: ReadmissionContext): PgError | undefined {
  const { membership } = context;
  if (!membership.beganAsMember || !needsReadmission(context)) return refuseForGood(context);
  membership.wasExcluded = true;
  return WAS_OUTSIDE_CLUSTER;
}

function refuseForGood({ commits, database, readmissionTimeout, client }: ReadmissionContext): PgError | undefined {
  const refusal = commits.refusal(database);
  if (refusal !== undefined && readmissionTimeout !== undefined) {
    const { sqlstate, message, detail, hint } = refusal;
    client.endWith(new PgError(sqlstate, message, { severity: 'FATAL', detail, hint }));
  }
  return refusal;
}

/** Returns the error for a write that was rolled back outside the cluster, but only when a retry can succeed. */
export function* refuseUntilReadmitted(context: ReadmissionContext): Coroutine<PgError> {
  context.membership.wasExcluded = true;
  return (yield* awaitReadmission(context)) ?? WAS_OUTSIDE_CLUSTER;
}

/**
 * Waits until the node accepts writes, and ends the session if the time expires. Returns the statement's error, if any.
 * Roll back a transaction that has run statements first, because its locks could block the node's catch-up.
 */
export function* awaitReadmission(context: ReadmissionContext, isRetry = false): Coroutine<PgError | undefined> {
  const { commits, database, phase } = context;
  const error = yield* awaitMembership(context, database);
  if (isRetry) phase.abortEnded();
  const isLost = context.advisoryIfUsed?.areLocksValid === false;
  // The failed attempt's reply ends with ReadyForQuery, which would make a pool keep the connection.
  if (isRetry && (isLost || commits.refusal(database) !== undefined)) context.client.discard();
  // The session's advisory locks may have expired during the wait, and the report of their loss may still be queued.
  if (isLost) {
    context.client.endWith(LOCKS_LOST);
    return LOCKS_LOST;
  }
  return error ?? (phase.isAborted() ? undefined : refuseForGood(context));
}

/** Waits until the node accepts writes, to `database` if one is given, or until the time has expired. */
export function* awaitMembership(context: ReadmissionContext, database?: string): Coroutine<PgError | undefined> {
  const { commits, readmissionTimeout = 0 } = context;
  const end = performance.now() + readmissionTimeout;
  // After a partition, a node finds the leader before it reads its own exclusion, and accepts writes for a moment. So
  // the session also waits for the whole log, as a strict read does.
  let barrier: ReadWait | undefined;
  const timer = setInterval(() => {
    if (commits.refusal(database) === undefined && (barrier === undefined || barrier.result !== undefined)) {
      if (barrier?.result instanceof PgError)
        context.hooks.log.debug(
          { err: barrier.result },
          'could not confirm the readmission of this node; trying again',
        );
      barrier = commits.reads.wait({ strict: true, after: undefined }, context.wake);
    }
    context.wake();
  }, POLL_INTERVAL).unref();
  const stop = (): void => {
    clearInterval(timer);
    barrier?.cancel();
  };
  const error = yield* waitFor(context, 'readmission', {
    isOver: () => (barrier?.result === 'ready' && commits.refusal(database) === undefined) || performance.now() >= end,
    onClose: stop,
  });
  stop();
  context.membership.isOutside = commits.refusal() !== undefined;
  return error;
}
