import type { Constraint } from '@pgsql/types';
import { COPY_BLOCKED } from '../../../catalog/sql/constants.ts';
import { fragment } from '../../../catalog/sql/library.ts';
import { literal, quote } from '../../../runtime/sql-text.ts';
import { parseBytes, type RawStatement } from '../../../sql/text/parser.ts';
import { descendants, fieldsOf, stringsOf } from '../../../sql/text/tree.ts';
import { Words } from '../../../sql/text/words.ts';

const SEMICOLON = 0x3b;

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

/** The options of a staging database that keep ordinary roles from connecting to it and from copying it. */
export const SUPERUSERS_ONLY = 'CONNECTION LIMIT 0 IS_TEMPLATE false';

/**
 * Rewrites a dump's post-data section so that the functions of ordinary roles can be called only during index builds.
 * CHECK constraints are added without checking the rows. Each yielded text must run in a single transaction.
 *
 * Unblocking updates every such function, so index builds are collected until a statement may depend on them.
 */
export function* guardPostData(texts: Iterable<string>, database: string, owner: string): Generator<string> {
  const builds: string[] = [];
  const properties: string[] = [];
  function* flush(): Generator<string> {
    if (builds.length > 0) yield* [UNBLOCK, ...builds.splice(0), BLOCK];
    yield* properties.splice(0);
  }
  for (const [statement, text] of parseAll(texts)) {
    const kind = statement === undefined ? 'other' : kindOf(statement);
    if (kind === 'other') yield* flush();
    if (kind === 'build') builds.push(withDatabaseOwner(text, database, owner));
    else if (kind === 'property') properties.push(text);
    else yield `${text}\n${statement === undefined ? '' : withoutCheck(statement)}`;
  }
  yield* flush();
}

/**
 * Whether a text is one statement that creates a publication or subscription. Those have syntax in PostgreSQL 19 that
 * the parser lacks, and evaluate no expression on a table's rows.
 */
function createsReplicationObject(bytes: Buffer): boolean {
  const words = new Words(bytes, 0, bytes.length);
  if (!words.next() || !words.is('create') || !words.next()) return false;
  if (!words.is('publication') && !words.is('subscription')) return false;
  while (words.next()) if (words.isSign(SEMICOLON)) return false;
  return true;
}

/** Yields each statement with its text. One of `texts` can contain several, because splitting is a heuristic. */
function* parseAll(texts: Iterable<string>): Generator<[RawStatement | undefined, string]> {
  for (const text of texts) {
    const bytes = Buffer.from(text);
    const statements = parseBytes(bytes, 'utf8');
    if (statements !== undefined)
      for (const statement of statements) yield [statement, bytes.toString('utf8', statement.start, statement.end)];
    else if (createsReplicationObject(bytes)) yield [undefined, text];
    else throw new Error('could not parse the schema that the donor has sent');
  }
}

/**
 * Gives the database its final owner during an index build, whose functions may need the privileges of
 * pg_database_owner. Other sessions never see that owner, who could otherwise lift the connection limit. The limit is
 * set again, because a function of the index may have lifted it.
 */
function withDatabaseOwner(build: string, database: string, owner: string): string {
  const alter = `ALTER DATABASE ${quote(database)}`;
  return `${alter} OWNER TO ${quote(owner)}; ${build}\n; ${alter} OWNER TO SESSION_USER; ${alter} ${SUPERUSERS_ONLY}`;
}

/**
 * Classifies a statement of the post-data section:
 *
 * - `build` creates an index that may call the functions of ordinary roles.
 * - `property` may refer to such an index, and no build or constraint depends on it.
 * - `constraint` adds a table constraint that needs no existing index.
 */
function kindOf({ name, node }: RawStatement): 'build' | 'property' | 'constraint' | 'other' {
  if (name === 'IndexStmt') return 'build';
  if (name === 'CommentStmt' || name === 'AlterObjectDependsStmt') return 'property';
  if (name !== 'AlterTableStmt') return 'other';
  const { subtype = '' } = [...descendants(node, 'AlterTableCmd')].at(0) ?? {};
  if (['AT_ClusterOn', 'AT_ReplicaIdentity', 'AT_SetStatistics'].includes(subtype)) return 'property';
  const { contype } = constraintOf(node);
  if (subtype !== 'AT_AddConstraint' || contype === 'CONSTR_FOREIGN') return 'other';
  return contype === 'CONSTR_EXCLUSION' ? 'build' : 'constraint';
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
