import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { AnnouncedDdl } from '../../../ports/schema.ts';
import type { PgError } from '../../../runtime/errors.ts';
import { DDL } from '../../../sql/kinds.ts';
import { nameUse } from '../../../sql/name-use.ts';
import type { Style } from '../../backend/injected.ts';
import { CANCELLED, type ContextWith, type Coroutine } from '../../context.ts';
import { readTimeout, waitFor, watch } from '../../wait.ts';
import { leaseFor } from '../lease/lease.ts';
import type { LeaseContext } from '../lease/scopes.ts';

export type SchemaWaitContext = LeaseContext & ContextWith<'reads' | 'takeConflictPriority'>;

/**
 * Waits for the open schema changes that a schema statement may affect or depend on (docs/internals/migrations.md). One
 * server would not wait, so the statement runs when a timeout expires. Returns the error that ended the wait, if any.
 */
export function* awaitSchemaChanges(
  context: SchemaWaitContext,
  style: Style,
  ddl: AnnouncedDdl,
): Coroutine<PgError | undefined> {
  const { commits, transaction, database, backend } = context;
  const waits = commits.lease.schemaWaits;
  if (!(context.reads.usesLease ?? commits.lease.isDefault)) return undefined;
  const gid = context.ensureGid();
  const names = nameUse(ddl.statement, ddl.role, ddl.settings['search_path'] ?? 'public');
  const statement = { gid, database, backend: backend.pid, ...names };
  context.takeConflictPriority();
  transaction.lease.onRelease = () => waits.leave(gid);
  const cancelsSince = context.activity.cancelRequests;
  let deadline: number | undefined;
  // A SERIALIZABLE transaction must keep the lease, which a waiting statement gives up.
  let mayWait = !transaction.lease.needsOneTerm && !transaction.schema.hasStoppedWaiting;
  for (;;) {
    const entry = watch(context, waits.enter(statement, mayWait));
    let error = yield* waitFor(context, 'table users', { isOver: entry.isOver, cancelsSince });
    if (error !== undefined || entry.value()) return error;
    if (deadline === undefined) {
      const timeout = yield* readTimeout(context, style);
      deadline = performance.now() + Math.min(timeout?.after ?? Infinity, LEASE_TIMES.schemaPatience);
    }
    const end = watch(context, waits.wait(statement, deadline - performance.now()));
    transaction.lease.claim?.statementsEnded();
    const keepActive = { style, comment: 'waiting for another schema change', avoidsSnapshot: context.isSerializable };
    error = yield* waitFor(context, 'table users', { isOver: end.isOver, cancelsSince, keepActive });
    if (error !== undefined || !end.isOver()) {
      waits.leave(gid);
      return error ?? CANCELLED;
    }
    mayWait = end.value();
    transaction.schema.hasStoppedWaiting = !mayWait;
    error = yield* leaseFor(context, style, { kind: DDL, locks: false });
    if (error !== undefined) return error;
  }
}
