import type { Scope } from '../../../sql/core/scopes.ts';
import { locksTables } from '../../../sql/kinds.ts';
import { SCHEMA_COLUMN } from '../../../sql/scopes/effects.ts';
import { withoutConstants, type WideReason } from '../../../sql/scopes/wide.ts';
import type { Demand } from '../../backend/statements.ts';
import type { BaseContext } from '../../context.ts';

const isWide = ({ table, mode, equalities }: Scope): boolean =>
  table === '' ? mode === 'any' : equalities.every(([column]) => column === SCHEMA_COLUMN);

/**
 * Reports a request to the metrics and the log if it is for a whole table or the database. `needed` are the statement's
 * scopes. `asked` are those that the transaction lacks, which are widened if it has too many.
 */
export function reportIfWide(
  context: BaseContext,
  demand: Demand,
  needed: readonly Scope[],
  asked: readonly Scope[],
): void {
  const scope = asked.find(isWide);
  if (scope === undefined) return;
  const reason = needed.includes(scope) ? reasonOf(context, demand, scope) : 'many_rows';
  // These texts may have syntax errors, in which a wrongly quoted password looks like a name. So show only the command.
  const maxWords = reason === 'schema_change' || reason === 'too_complex' ? 2 : Infinity;
  const statement = demand.source === undefined ? '' : withoutConstants(demand.source.text, context.link, maxWords);
  context.commits.lease.claims.reportWide({ database: context.database, table: scope.table, reason, statement });
}

function reasonOf({ transaction, link }: BaseContext, { kind, source }: Demand, { mode, isWeak }: Scope): WideReason {
  if (mode !== 'any') return isWeak === true ? 'no_privilege' : mode === 'key' ? 'unknown_keys' : 'unknown_rows';
  if (kind.tables !== undefined || locksTables(kind) || transaction.schema.any) return 'schema_change';
  if (source === undefined) return 'unknown_object';
  return transaction.lease.analysis?.analyzer?.reasonOf(source.text, link) ?? 'too_complex';
}
