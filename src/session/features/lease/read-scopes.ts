import type { Claims } from '../../../ports/lease.ts';
import { TABLE_USE, VIEW_READ, type Scope } from '../../../sql/core/scopes.ts';
import { Analysis } from '../../analysis.ts';
import type { Demand } from '../../backend/statements.ts';
import type { BaseContext } from '../../context.ts';
import { harmlessNames } from '../temporary/temporary-names.ts';

/**
 * Whether a statement that was classified as a read must be analyzed like a write, because the schema has changed.
 * While the catalogs are being read, only a statement that may lock rows or use sequences according to the previous
 * schema has to wait for them. That includes every call of a new function.
 */
export function mayHaveBecomeWrite(context: BaseContext, claims: Claims, text: Buffer): boolean {
  const { classifier, database, hooks, link, transaction } = context;
  const verdict = classifier.examine(text, 0, text.length);
  if (verdict !== 'read') return verdict !== 'parse';
  if (classifier.changingSince === undefined || transaction.schema.any) return false;
  const { analyzer } = Analysis.of(classifier, claims, database, hooks.log);
  if (analyzer === undefined || classifier.isDeferred || analyzer.sequencesOf({ text }, link).sequences.length > 0)
    return true;
  const scopes = analyzer.scopesOf({ text }, link, harmlessNames(context));
  return scopes.some(({ table, mode }) => table !== '' || mode === 'any');
}

/**
 * Returns the scope that a read in a transaction block needs while a migration is pending. The read does not wait for
 * the schema to load. It uses the transaction's own analysis, but creates none, which the migration would outdate.
 */
export function scopeOfRead(context: BaseContext, claims: Claims, { source, readText }: Demand): Scope {
  const { classifier, database, hooks, link, transaction } = context;
  const text = source?.text ?? readText;
  if (text === undefined || transaction.schema.any) return VIEW_READ;
  const analysis = transaction.lease.analysis ?? Analysis.of(classifier, claims, database, hooks.log);
  const analyzer = analysis.isReady(context.wake) ? analysis.analyzer : undefined;
  return analyzer?.mayReadMaterialized(text, link) === false ? TABLE_USE : VIEW_READ;
}
