import { parse, text } from './parser.ts';

/** Whether a statement renames a schema, a role or a label of an enum: no lock of a writer's keeps that off. */
export function renamesWithoutLock(statement: string): boolean {
  const only = /\brename\b/i.test(statement) ? parse(statement)?.at(0) : undefined;
  if (only?.name === 'AlterEnumStmt') return 'oldVal' in only.node;
  return only?.name === 'RenameStmt' && ['OBJECT_SCHEMA', 'OBJECT_ROLE'].includes(text(only.node, 'renameType'));
}
