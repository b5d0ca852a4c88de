import { parse } from '../text/parser.ts';
import { isOneOf } from '../text/tree.ts';

/** Whether a statement renames a schema, a role or an enum label. Such a rename does not wait for writers' locks. */
export function renamesWithoutLock(statement: string): boolean {
  const only = /\brename\b/i.test(statement) ? parse(statement)?.at(0) : undefined;
  if (only?.name === 'AlterEnumStmt') return only.node.oldVal !== undefined;
  return only?.name === 'RenameStmt' && isOneOf(only.node.renameType, ['OBJECT_SCHEMA', 'OBJECT_ROLE']);
}
