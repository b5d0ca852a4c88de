import { PgError } from '../../../runtime/errors.ts';
import { serializesOf, type StatementKind } from '../../../sql/kinds.ts';
import { errorResponse } from '../../../wire/backend-messages.ts';
import { answered } from '../../context.ts';
import type { Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import { failureOf } from '../../commit/rollback.ts';
import { failTransaction } from '../../query/fail.ts';
import { leaseForSerializable } from './lease.ts';
import type { LeaseContext } from './scopes.ts';

/**
 * Takes the lease before a statement that switches the transaction to SERIALIZABLE. PostgreSQL allows that switch only
 * before the first snapshot, so waiting for the lease here is as good as waiting at BEGIN. Must not be called during a
 * statement. Returns the error, if any.
 */
export function* becomeSerializable(context: LeaseContext, style: Style): Coroutine<Buffer | undefined> {
  if (context.link.status === 'E') return undefined;
  if (context.link.status === 'T') {
    const shown = context.injectFixed(style, 'SHOW transaction_isolation');
    yield* answered(shown);
    if (shown.failed !== undefined) return failureOf(context, shown.failed);
    if (shown.rows.at(0)?.at(0) === 'serializable') return undefined;
  }
  const error = yield* leaseForSerializable(context);
  if (error === undefined) return undefined;
  yield* failTransaction(context, style);
  return errorResponse(error);
}

export function recordSnapshotImport({ transaction }: LeaseContext, kind: StatementKind): void {
  if (serializesOf(kind) === 'snapshot') transaction.mark('imported snapshot');
}

const IMPORTED_SNAPSHOT = new PgError('0A000', 'cannot write in a serializable transaction with an imported snapshot', {
  detail: 'Conflicts with the transactions that other nodes have committed since the export cannot be detected.',
  hint: 'Use REPEATABLE READ, or write in a separate transaction.',
});

/** Checks the lease for a SERIALIZABLE transaction that wrote. Returns the reason, if any, why it must not commit. */
export function admitSerializable({ commits, gate, link, transaction }: LeaseContext): PgError | undefined {
  // A procedure's COMMIT (`gate`) needs no check here. It commits unprepared, and multimaster.ready_to_hold() refuses
  // that for every SERIALIZABLE transaction.
  if (gate !== undefined || transaction.clientPrepared?.onlyReads === true) return undefined;
  if (transaction.isMarked('imported snapshot')) return IMPORTED_SNAPSHOT;
  return transaction.lease.admit(commits.lease, link.idleAt);
}
