import type { StatementKind } from '../../../sql/kinds.ts';
import { creationOf, writeOf } from '../../../sql/schema/creations.ts';
import type { ScopeAnalyzer } from '../../../sql/scopes/analyzer.ts';
import type { BaseContext } from '../../context.ts';
import { parseIfSmall } from '../temporary/temporary-names.ts';

/** Whether a statement concerns only objects that its transaction creates. A user's event trigger could do anything. */
export const concernsOnlyNew = ({ classifier, transaction }: BaseContext, { creation }: StatementKind): boolean =>
  creation !== undefined &&
  !classifier.hasEventTriggers &&
  creation.uses.every((key) => transaction.schema.newTables.has(key));

/** Whether a text only writes to tables that its transaction has created, and so can lock no row of an older table. */
export function writesOnlyNew({ transaction, link }: BaseContext, analyzer: ScopeAnalyzer, text: Buffer): boolean {
  const isOwn = (write: ReturnType<typeof writeOf>): boolean => {
    const calls = write && transaction.schema.newTables.callsOf(write);
    return calls !== undefined && analyzer.lockNothing(calls);
  };
  return analyzer.statementsOf(text, link)?.map(writeOf).every(isOwn) === true;
}

/** Call this when a schema statement has succeeded. */
export function recordNewTable({ transaction }: BaseContext, sql: string): void {
  const statement = /\bcreate\b[^(]*?\btable\b/i.test(sql.slice(0, 200)) ? parseIfSmall(sql) : undefined;
  const table = statement && creationOf(statement)?.table;
  if (table !== undefined) transaction.schema.newTables.add(table);
}
