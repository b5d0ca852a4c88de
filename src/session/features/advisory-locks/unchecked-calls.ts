// A lock that a function takes and releases leaves no trace, so such a call must be refused by the function's source.
// The classifier cannot do that if the function is temporary, or newer than its analysis or than a prepared statement.
// The server then checks the called functions, with the next query for the session's locks.

import { textOf } from '../../../runtime/sql-text.ts';
import { mayCall, type StatementKind } from '../../../sql/kinds.ts';
import { calledNames } from '../../../sql/releasing-routines.ts';
import type { Context } from '../../context.ts';

/** Records the functions that a statement is about to call, unless the analysis has cleared them. */
export function recordCalls(context: Context, kind: StatementKind, sql: Buffer | undefined): void {
  const { classifier, doubtsLocks, link, transaction } = context;
  if (sql === undefined || !(doubtsLocks || classifier.hidesAdvisoryLocks) || link.status === 'E') return;
  const { changingSince, releasingFunctions } = classifier;
  const isAnalyzed = !doubtsLocks && changingSince === undefined;
  if (isAnalyzed && releasingFunctions.size === 0) return;
  if (kind.type === 'write' ? kind.temporary !== undefined : kind.type !== 'locking' && !mayCall(kind)) return;
  for (const name of calledNames(sql, link.encoding === 'UTF8'))
    if (!isAnalyzed || releasingFunctions.has(name)) transaction.advisory.calledUnchecked(name);
}

/** Returns the expression that checks the recorded calls, if there are any, and forgets them. Its value is null. */
export function takeCallCheck({ transaction }: Context): string | undefined {
  const calls = transaction.advisory.takeUncheckedCalls();
  if (calls === undefined) return undefined;
  const names = [...calls].map(textOf).join(', ');
  return `multimaster.refuse_releasing(ARRAY[${names}]::pg_catalog.name[])`;
}
