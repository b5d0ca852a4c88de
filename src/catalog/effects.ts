// The proxy's calls of sql/ddl/effects.sql, which records what a schema statement has done.
import { parse } from '../sql/text/parser.ts';
import { isOneOf, type StatementType } from '../sql/text/tree.ts';

/** The statements that fire no event trigger although their objects can vary; see sql/ddl/unreported-effects.sql. */
const SUBJECTS: Partial<Record<StatementType, 'roles' | 'ownership'>> = {
  GrantRoleStmt: 'roles',
  AlterRoleStmt: 'roles',
  DropRoleStmt: 'roles',
  ReassignOwnedStmt: 'ownership',
};

/** Returns the call that precedes a statement. A replay passes no `origin`. */
export function beginEffects(
  { statement, role, sessionRole }: Readonly<Record<'statement' | 'role' | 'sessionRole', string>>,
  origin?: { readonly ordinal: number; readonly type: StatementType | undefined },
): string {
  const { ordinal, type } = origin ?? { type: typeOf(statement, /\b(?:grant|revoke|group|role|user|reassign)\b/i) };
  const subject = type && SUBJECTS[type];
  if (subject === undefined) return `multimaster.begin_effects(${ordinal ?? 'NULL'}, NULL, NULL)`;
  const named = statement.replace(
    /\b(?:current_user|current_role|session_user)\b/gi,
    () => `"${role}" "${sessionRole}"`,
  );
  const text = `multimaster.from_utf8(pg_catalog.decode('${Buffer.from(named).toString('hex')}', 'hex'))`;
  return `multimaster.begin_effects(${ordinal ?? 'NULL'}, '${subject}', ${text})`;
}

/**
 * The statements that leave nothing behind if they write no catalog row. ALTER TABLE and CREATE INDEX are absent,
 * because they still lock their table, and the other nodes take that lock by replaying them.
 */
const SKIPPABLE: readonly StatementType[] = [
  'AlterEnumStmt',
  'CreateExtensionStmt',
  'CreateForeignServerStmt',
  'CreateForeignTableStmt',
  'CreateSchemaStmt',
  'CreateSeqStmt',
  'CreateStmt',
  'CreateTableAsStmt',
  'CreateUserMappingStmt',
  'DefineStmt',
  'DropOwnedStmt',
  'DropRoleStmt',
  'DropStmt',
  'DropUserMappingStmt',
  'GrantRoleStmt',
  'GrantStmt',
  'ReassignOwnedStmt',
];

/** Whether a statement needs no replay if it has written no catalog row on its origin. */
export const isSkippable = (statement: string): boolean =>
  isOneOf(typeOf(statement, /\b(?:exists|grant|revoke|owned)\b/i), SKIPPABLE);

/** Testing for `keywords` avoids parsing most statements. */
const typeOf = (statement: string, keywords: RegExp): StatementType | undefined =>
  keywords.test(statement) ? parse(statement)?.at(0)?.name : undefined;
