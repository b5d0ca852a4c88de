// The proxy's calls of sql/ddl/effects.sql, which records what a schema statement has done.
import type { StatementType } from '../sql/text/tree.ts';

/** The statements that fire no event trigger although their objects can vary; see sql/ddl/unreported-effects.sql. */
const SUBJECTS: Partial<Record<StatementType, 'roles' | 'ownership'>> = {
  GrantRoleStmt: 'roles',
  AlterRoleStmt: 'roles',
  DropRoleStmt: 'roles',
  ReassignOwnedStmt: 'ownership',
};

/** Returns the call that precedes a statement. A replay passes no ordinal. */
export function beginEffects(
  { statement, role, sessionRole }: Readonly<Record<'statement' | 'role' | 'sessionRole', string>>,
  type: StatementType | undefined,
  ordinal?: number,
): string {
  const subject = type && SUBJECTS[type];
  if (subject === undefined) return `multimaster.begin_effects(${ordinal ?? 'NULL'}, NULL, NULL)`;
  const named = statement.replace(
    /\b(?:current_user|current_role|session_user)\b/gi,
    () => `"${role}" "${sessionRole}"`,
  );
  const text = `multimaster.from_utf8(pg_catalog.decode('${Buffer.from(named).toString('hex')}', 'hex'))`;
  return `multimaster.begin_effects(${ordinal ?? 'NULL'}, '${subject}', ${text})`;
}
