import { child, descendants, list, parse } from './parser.ts';

const WITHOUT_EXPRESSIONS = new Set(['AlterRoleSetStmt', 'AlterDatabaseSetStmt', 'AlterFunctionStmt']);

/**
 * True for a statement that may store a value of `role` or `session_authorization`, and contains no expression.
 * PostgreSQL refuses to validate those settings in a security-restricted operation, and such a statement needs none.
 */
export function storesRole(statement: string): boolean {
  const only = /\bset\b[^]*(role|authorization)/i.test(statement) ? parse(statement)?.at(0) : undefined;
  if (only === undefined) return false;
  if (WITHOUT_EXPRESSIONS.has(only.name)) return true;
  // Where a string ends can depend on standard_conforming_strings.
  if (only.name !== 'CreateFunctionStmt' || 'sql_body' in only.node || statement.includes("\\'")) return false;
  const hasDefault = list(only.node, 'parameters').some((one) => 'defexpr' in child(one, 'FunctionParameter'));
  return !hasDefault && [...descendants(only.node, 'VariableSetStmt')].length > 0;
}
