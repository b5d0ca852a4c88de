import type { Claims } from '../../ports/lease.ts';
import { TABLE_USE, VIEW_READ, type Scope } from '../../sql/core/scopes.ts';
import { Analysis } from '../analysis.ts';
import type { Demand } from '../backend/statements.ts';
import type { Context } from '../context.ts';

/**
 * Returns the scope that a read in a transaction block needs while a migration is pending. The read does not wait for
 * the schema to load. It uses the transaction's own analysis, but creates none, which the migration would outdate.
 */
export function scopeOfRead(context: Context, claims: Claims, { source, readText }: Demand): Scope {
  const { classifier, commits, database, hooks, link, transaction } = context;
  if (commits.lease.hasViewScopes !== true) return TABLE_USE;
  const text = source?.text ?? readText;
  if (text === undefined || transaction.schema.any) return VIEW_READ;
  const analysis = transaction.lease.analysis ?? Analysis.of(classifier, claims, database, hooks.log);
  const analyzer = analysis.isReady(context.wake) ? analysis.analyzer : undefined;
  return analyzer?.mayReadMaterialized(text, link) === false ? TABLE_USE : VIEW_READ;
}
