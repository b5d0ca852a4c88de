import { isOneOf, type StatementNode } from '../text/tree.ts';

/** Whether a statement renames a schema, a role or an enum label. Such a rename does not wait for writers' locks. */
export function renamesWithoutLock(only: StatementNode | undefined): boolean {
  if (only?.name === 'AlterEnumStmt') return only.node.oldVal !== undefined;
  return only?.name === 'RenameStmt' && isOneOf(only.node.renameType, ['OBJECT_SCHEMA', 'OBJECT_ROLE']);
}
