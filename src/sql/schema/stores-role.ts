import { parse } from '../text/parser.ts';
import { contains, unwrapAll, type StatementType } from '../text/tree.ts';

const WITHOUT_EXPRESSIONS = new Set<StatementType>(['AlterRoleSetStmt', 'AlterDatabaseSetStmt', 'AlterFunctionStmt']);

/**
 * Whether a statement contains no expression and may store or remove a value of `role` or `session_authorization`, as
 * ALTER FUNCTION … SET role and RESET ALL do. PostgreSQL refuses those settings in a security-restricted operation, so
 * the statement must be replayed outside one. That is safe only because it has no expression that could call a user's
 * function.
 */
export function storesRole(statement: string): boolean {
  const only = /\breset\b|\bset\b[^]*(role|authorization)/i.test(statement) ? parse(statement)?.at(0) : undefined;
  if (only === undefined) return false;
  if (WITHOUT_EXPRESSIONS.has(only.name)) return true;
  // Reject a text with a backslash before a quote. Depending on standard_conforming_strings, the server may parse it
  // differently, and find an expression where this parser sees a string.
  if (only.name !== 'CreateFunctionStmt' || only.node.sql_body !== undefined || statement.includes("\\'")) return false;
  const hasDefault = unwrapAll(only.node.parameters, 'FunctionParameter').some(({ defexpr }) => defexpr !== undefined);
  return !hasDefault && contains(only.node, 'VariableSetStmt');
}
