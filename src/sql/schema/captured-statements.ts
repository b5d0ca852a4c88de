import type { ObjectType } from '@pgsql/types';
import { intoClause, isOneOf, objectTypeOf, type StatementNode, type StatementType } from '../text/tree.ts';

/** Statement types that fire no event trigger, or that the proxy's event triggers ignore. */
const UNCAPTURED_STATEMENTS = new Set<StatementType>([
  'SelectStmt',
  'InsertStmt',
  'UpdateStmt',
  'DeleteStmt',
  'MergeStmt',
  'TruncateStmt',
  'CopyStmt',
  'CallStmt',
  'DoStmt',
  'ExecuteStmt',
  'ExplainStmt',
  'PrepareStmt',
  'DeallocateStmt',
  'TransactionStmt',
  'VariableSetStmt',
  'VariableShowStmt',
  'NotifyStmt',
  'ListenStmt',
  'UnlistenStmt',
  'LockStmt',
  'ConstraintsSetStmt',
  'DeclareCursorStmt',
  'FetchStmt',
  'ClosePortalStmt',
  'DiscardStmt',
  'LoadStmt',
  'CheckPointStmt',
  'VacuumStmt',
  'ClusterStmt',
  'ReindexStmt',
  'CreateRoleStmt',
  'AlterRoleStmt',
  'AlterRoleSetStmt',
  'DropRoleStmt',
  'GrantRoleStmt',
  'ReassignOwnedStmt',
  'CreatedbStmt',
  'AlterDatabaseStmt',
  'AlterDatabaseSetStmt',
  'AlterDatabaseRefreshCollStmt',
  'DropdbStmt',
  'CreateTableSpaceStmt',
  'DropTableSpaceStmt',
  'AlterTableSpaceOptionsStmt',
  'AlterSystemStmt',
  'CreateEventTrigStmt',
  'AlterEventTrigStmt',
]);
/** Object types whose statements fire no event trigger. */
const UNCAPTURED_OBJECTS: readonly ObjectType[] = [
  'OBJECT_DATABASE',
  'OBJECT_TABLESPACE',
  'OBJECT_ROLE',
  'OBJECT_EVENT_TRIGGER',
  'OBJECT_PARAMETER_ACL',
];

export function firesEventTriggers(statement: StatementNode): boolean {
  if (statement.name === 'SelectStmt') return intoClause(statement.node) !== undefined;
  return !UNCAPTURED_STATEMENTS.has(statement.name) && !isOneOf(objectTypeOf(statement), UNCAPTURED_OBJECTS);
}
