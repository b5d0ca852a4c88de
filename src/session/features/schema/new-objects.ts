import type { StatementKind } from '../../../sql/kinds.ts';
import { creationOf } from '../../../sql/schema/creations.ts';
import type { BaseContext } from '../../context.ts';
import { parseIfSmall } from '../temporary/temporary-names.ts';

/** Whether a statement concerns only objects that its transaction creates. A user's event trigger could do anything. */
export const concernsOnlyNew = ({ classifier, transaction }: BaseContext, { creation }: StatementKind): boolean =>
  creation !== undefined && !classifier.hasEventTriggers && creation.uses.every((key) => transaction.schema.isNew(key));

/** Call this when a schema statement has succeeded. */
export function recordNewTable({ transaction }: BaseContext, sql: string): void {
  const statement = /\bcreate\b[^(]*?\btable\b/i.test(sql.slice(0, 200)) ? parseIfSmall(sql) : undefined;
  const table = statement && creationOf(statement)?.table;
  if (table !== undefined) transaction.schema.tableCreated(table);
}
