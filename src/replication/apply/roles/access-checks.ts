import { SCHEMA_NAMES, TYPE_NAMES } from '../../../catalog/sql/constants.ts';
import { isSuperuser, mayAccessAllRows } from '../../../catalog/sql/fragments.ts';
import { literal } from '../../../runtime/sql-text.ts';
import type { Statement } from '../rows/statements.ts';
import { nameArray, needsOwner, type TableAccess } from './table-access.ts';

/** ROW SHARE is for queries, and ROW EXCLUSIVE for writes. */
export type TableLock = 'ROW SHARE' | 'ROW EXCLUSIVE';

/** For each lock mode, the statements that lock a table and fail if its cached TableAccess is out of date. */
interface AccessChecks extends Record<TableLock, readonly Statement[]> {
  /** An additional check, sent after the lock if statements will run as the table's owner. */
  readonly owner: Statement;
}

const checks = new WeakMap<TableAccess, AccessChecks>();

/**
 * Returns the statements that lock a table and check that `access` is up to date. The lock then keeps the table's
 * definition from changing until the transaction ends.
 */
export function accessChecks(access: TableAccess): AccessChecks {
  return checks.getOrInsertComputed(access, buildChecks);
}

/**
 * Builds the checks so that they test role attributes, such as SUPERUSER, each time they run. A test at planning time
 * could go stale, because ALTER ROLE can run in any database and invalidates no cached plan.
 */
function buildChecks(access: TableAccess): AccessChecks {
  const { columns, types, ownerId } = access;
  const [name, owner] = [literal(access.name), literal(access.owner)];
  const statement = (sql: string): Statement => ({ key: sql, sql, parameters: [] });
  const requireAll = (facts: readonly string[]): string =>
    `CASE WHEN ${facts.join(' AND ')} THEN true ELSE multimaster.raise_changed(${name}) END`;
  const tables = [SCHEMA_NAMES, ...(types === '' ? [] : [TYPE_NAMES]), `ONLY ${access.name}`].join(', ');
  const role = needsOwner(access) ? owner : 'NULL';
  const check = statement(
    `SELECT multimaster.check_role(${name}, ${nameArray(columns)}, ${role}, ${literal(types)}, '${TYPE_NAMES}'), ` +
      requireAll(access.superusers.map(isSuperuser)),
  );
  const ofOwner = [
    `pg_catalog.pg_get_userbyid(${ownerId}) = ${owner}`,
    `${isSuperuser(ownerId)} = ${access.isOfSuperuser}`,
    ...(access.needsView ? [] : [mayAccessAllRows(owner, name)]),
  ];
  return {
    'ROW SHARE': [statement(`LOCK TABLE ${tables} IN ROW SHARE MODE`), check],
    'ROW EXCLUSIVE': [statement(`LOCK TABLE ${tables} IN ROW EXCLUSIVE MODE`), check],
    owner: statement(`SELECT ${requireAll(ofOwner)}`),
  };
}
