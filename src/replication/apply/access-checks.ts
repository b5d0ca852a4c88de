import { SCHEMA_NAMES, TYPE_NAMES } from '../../catalog/sql/user-code.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { Statement } from './statements.ts';
import { nameArray, needsOwner, type TableAccess } from './table-access.ts';

/** ROW SHARE is for queries, and ROW EXCLUSIVE for writes. */
export type TableLock = 'ROW SHARE' | 'ROW EXCLUSIVE';

const checks = new WeakMap<TableAccess, Record<TableLock, readonly Statement[]>>();

/** The statements that fail unless the description is still safe to use, and keep it so until the transaction ends. */
export function accessChecks(access: TableAccess, lock: TableLock): readonly Statement[] {
  let known = checks.get(access);
  if (known === undefined) checks.set(access, (known = writeChecks(access)));
  return known[lock];
}

function writeChecks(access: TableAccess): Record<TableLock, readonly Statement[]> {
  const { name, owner, columns, types } = access;
  const statement = (sql: string): Statement => ({ key: sql, sql, parameters: [] });
  const tables = [SCHEMA_NAMES, ...(types === '' ? [] : [TYPE_NAMES]), `ONLY ${name}`].join(', ');
  const role = needsOwner(access) ? literal(owner) : 'NULL';
  const check = statement(
    `SELECT multimaster.check_role(${literal(name)}, ${nameArray(columns)}, ${role}, ${literal(types)}, '${TYPE_NAMES}')`,
  );
  return {
    'ROW SHARE': [statement(`LOCK TABLE ${tables} IN ROW SHARE MODE`), check],
    'ROW EXCLUSIVE': [statement(`LOCK TABLE ${tables} IN ROW EXCLUSIVE MODE`), check],
  };
}
