import type { Constraint } from '@pgsql/types';
import { COPY_BLOCKED } from '../../catalog/sql/constants.ts';
import { fragment } from '../../catalog/sql/library.ts';
import { literal, quote } from '../../runtime/sql-text.ts';
import { parseBytes, type RawStatement } from '../../sql/parser.ts';
import { descendants, fieldsOf, stringsOf } from '../../sql/tree.ts';

/**
 * Keeps the code of ordinary roles from running while a superuser restores a logical copy. Only index builds and
 * ANALYZE may run such code, because PostgreSQL runs it there as the table's owner in a security-restricted operation.
 *
 * No other session uses the new database yet, so its catalogs can be changed for the duration of the restore:
 *
 * - Each function of an ordinary role gets an invalid SET clause, so that every call fails.
 * - The constraints of domains are disabled, because parsing a constant can run them.
 * - Ordinary roles cannot run schema statements. Otherwise a function in an index could revert the changes above.
 */

/**
 * Returns the SQL that keeps the code of ordinary roles from running during a restore
 * (catalog/sql/security/restore-guard.sql). With `trustsRoles`, the functions of those roles stay callable.
 */
export const installGuard = (trustsRoles: boolean): string => fragment('install_restore_guard', String(trustsRoles));

export const UNBLOCK = 'SELECT multimaster.copy_unblock();';
const BLOCK = 'SELECT multimaster.copy_block();';

export const REMOVE_GUARD = fragment('remove_restore_guard');

/**
 * If a restore failed because it may not call an ordinary role's function, returns an error that says what the operator
 * can do. Returns other errors unchanged.
 */
export function explainBlockedFunction(error: unknown): unknown {
  const name = new RegExp(`"statement_timeout": "${COPY_BLOCKED}(.*)"$`, 's').exec((error as Error).message)?.[1];
  if (name === undefined) return error;
  return new Error(
    `a logical copy would run function ${name} of an ordinary role as a superuser: take a physical copy, or set ` +
      'reclone.trust_roles on this node if you trust all roles as superusers',
    { cause: error },
  );
}

/**
 * Rewrites a dump's post-data section so that the functions of ordinary roles can be called only during index builds.
 * CHECK constraints are added without checking the rows.
 */
export function* guardPostData(statements: Iterable<string>): Generator<string> {
  let isBlocked = true;
  for (const text of statements) {
    const parsed = parseBytes(Buffer.from(text), 'utf8');
    if (parsed?.length !== 1) throw new Error('could not parse the schema that the donor has sent');
    const [statement] = parsed;
    const blocks: boolean = mustBlock(statement) ?? isBlocked;
    if (blocks !== isBlocked) yield blocks ? BLOCK : UNBLOCK;
    isBlocked = blocks;
    yield `${text}\n${withoutCheck(statement)}`;
  }
  yield BLOCK;
}

/**
 * Whether the functions of ordinary roles must be blocked during this statement. Returns undefined if it does not
 * matter, because the statement calls no function.
 */
function mustBlock({ name, node }: RawStatement): boolean | undefined {
  if (name === 'CommentStmt' || name === 'VariableSetStmt') return undefined;
  if (name === 'IndexStmt') return false;
  return !(name === 'AlterTableStmt' && constraintOf(node).contype === 'CONSTR_EXCLUSION');
}

/** Returns the constraint that a statement adds, or an empty node. pg_dump adds at most one in each statement. */
const constraintOf = (node: RawStatement['node']): Constraint => [...descendants(node, 'Constraint')].at(0) ?? {};

/**
 * If the statement adds a CHECK constraint, returns a suffix for the statement. The suffix skips the check of existing
 * rows with NOT VALID, and then marks the constraint as validated in the catalog. pg_dump normally puts a valid CHECK
 * constraint inside CREATE, but adds it separately if it has to break a dependency cycle.
 */
function withoutCheck(statement: RawStatement): string {
  const { name, node } = statement;
  const constraint = constraintOf(node);
  if (constraint.contype !== 'CONSTR_CHECK' || constraint.skip_validation) return '';
  const markValid = `UPDATE pg_catalog.pg_constraint SET convalidated = true
    WHERE conname = ${literal(constraint.conname ?? '')}`;
  if (name === 'AlterDomainStmt') {
    const domain = stringsOf(node.typeName).map(quote);
    return `NOT VALID; ${markValid} AND contypid = ${literal(domain.join('.'))}::pg_catalog.regtype`;
  }
  const { schemaname = '', relname = '' } = fieldsOf(statement).relation ?? {};
  const table = `${quote(schemaname)}.${quote(relname)}`;
  return `NOT VALID; WITH RECURSIVE tree (id) AS (
      SELECT ${literal(table)}::pg_catalog.regclass::pg_catalog.oid
      UNION SELECT i.inhrelid FROM pg_catalog.pg_inherits i JOIN tree ON i.inhparent = tree.id)
    ${markValid} AND conrelid IN (SELECT id FROM tree)`;
}
