// A lock that a function both takes and releases leaves no trace in pg_locks, so calls of such a function must be
// recognized from its source, and refused. The classifier cannot do that if the function is temporary, or was defined
// after the last analysis or after the statement was prepared. In those cases the server checks the called functions,
// as part of the next query for the session's locks.

import { textOf } from '../../../runtime/sql-text.ts';
import { mayCall, type StatementKind } from '../../../sql/kinds.ts';
import { calledNames } from '../../../sql/advisory-locks/releasing-routines.ts';
import type { BaseContext, ContextWith } from '../../context.ts';

/** Records the functions that a statement is about to call, except those known to release no advisory locks. */
export function recordCalls(
  context: ContextWith<'queriesMayLock'>,
  kind: StatementKind,
  sql: Buffer | undefined,
): void {
  const { classifier, queriesMayLock, link, transaction } = context;
  if (sql === undefined || !(queriesMayLock || classifier.hidesAdvisoryLocks) || link.status === 'E') return;
  const { changingSince, releasingFunctions } = classifier;
  const isAnalyzed = !queriesMayLock && changingSince === undefined;
  if (isAnalyzed && releasingFunctions.size === 0) return;
  if (kind.type === 'write' ? kind.temporary !== undefined : kind.type !== 'locking' && !mayCall(kind)) return;
  for (const name of calledNames(sql, link.encoding === 'UTF8'))
    if (!isAnalyzed || releasingFunctions.has(name)) transaction.advisory.calledUnchecked(name);
}

/**
 * Returns an SQL expression that fails if a function from `recordCalls` releases advisory locks, and is NULL otherwise.
 * Clears the list of those functions. Returns undefined if the list is empty.
 */
export function takeCallCheck({ transaction }: BaseContext): string | undefined {
  const calls = transaction.advisory.takeUncheckedCalls();
  if (calls === undefined) return undefined;
  const names = [...calls].map(textOf).join(', ');
  return `multimaster.refuse_releasing(ARRAY[${names}]::pg_catalog.name[])`;
}
