import type { StatementKind } from '../../../sql/kinds.ts';
import type { BaseContext } from '../../context.ts';

/**
 * Whether an ALTER TABLE of an older table blocks no writer. Undefined while the schema has yet to be read. A user's
 * event trigger could do anything.
 */
export function blocksNoWriter(context: BaseContext, { lightChange }: StatementKind): boolean | undefined {
  const { classifier, transaction, commits, database, hooks, link } = context;
  if (lightChange === undefined || classifier.hasEventTriggers) return false;
  if (lightChange.validates === undefined) return true;
  if (transaction.schema.changesDefinitions) return false;
  const analysis = transaction.lease.analyze(classifier, commits.lease.claims, database, hooks.log);
  if (!analysis.isReady(context.wake)) return undefined;
  transaction.lease.scopesFound();
  return analysis.analyzer?.validatesWithoutLocks(lightChange.validates, link.user) === true;
}
