// Recognizes the statements about temporary tables that need no scope of the write lease (docs/internals/scopes.md).
import type { RangeVar } from '@pgsql/types';
import { FRESH_FUNCTIONS } from '../scopes/schema.ts';
import { descendants, objectName, stringsOf, unwrapAll, type StatementNode } from '../text/tree.ts';

/** CREATE_TABLE_LIKE_CONSTRAINTS and CREATE_TABLE_LIKE_DEFAULTS in parsenodes.h. */
const COPIES_EXPRESSIONS = (1 << 2) | (1 << 3);

/**
 * Whether a schema statement about temporary relations may make their later use lock permanent rows, as a trigger or a
 * function in a default can.
 */
export function mayAddLocking({ name, node }: StatementNode): boolean {
  switch (name) {
    case 'CreateStmt':
      return (
        node.inhRelations !== undefined ||
        callsFunction(node) ||
        [...descendants(node, 'TableLikeClause')].some(({ options = 0 }) => (options & COPIES_EXPRESSIONS) !== 0)
      );
    case 'AlterTableStmt':
      return callsFunction(node);
    case 'CreateTrigStmt':
    case 'RuleStmt':
    case 'CreatePolicyStmt':
    case 'AlterPolicyStmt':
    case 'ViewStmt':
      return true;
    default:
      return false;
  }
}

const callsFunction = (tree: object): boolean =>
  [...descendants(tree, 'FuncCall')]
    .map(({ funcname }) => stringsOf(funcname).join('.'))
    .some((name) => name !== 'now' && !FRESH_FUNCTIONS.test(name));

/**
 * Returns the tables of a TRUNCATE, DROP TABLE or CREATE INDEX. If they are temporary, such a statement affects nothing
 * else. Undefined for other statements.
 */
export function maintainedTables({ name, node }: StatementNode): RangeVar[] | undefined {
  if (name === 'TruncateStmt') return unwrapAll(node.relations, 'RangeVar');
  if (name === 'IndexStmt') return [node.relation ?? {}];
  if (name !== 'DropStmt' || node.removeType !== 'OBJECT_TABLE') return undefined;
  return node.objects?.map(objectName).map((names) => ({ relname: names.at(-1), schemaname: names.at(-2) }));
}

/** Whether a name that is qualified with this schema can refer to a temporary table. */
export const mayBeTemporary = (schema = ''): boolean => schema === '' || schema === 'pg_temp';
