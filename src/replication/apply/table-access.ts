import { SCHEMA_NAMES, TYPE_NAMES } from '../../catalog/sql/user-code.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { Statement } from './statements.ts';

/** What decides as whom statements about a table run; see catalog/sql/user-code.ts. */
export interface TableAccess {
  /** The table's name as SQL. */
  readonly name: string;
  readonly owner: string;
  readonly isOfSuperuser: boolean;
  /** True if a statement about the table can call a function that is not known to be harmless. */
  readonly hasCode: boolean;
  /** True if the owner cannot read and write all rows with its own privileges. */
  readonly needsView: boolean;
  /** The columns that an INSERT names; null if there is no INSERT. */
  readonly columns: readonly string[] | null;
  /** The names of the columns' types that are not built in. */
  readonly types: string;
}

/** ROW SHARE is for queries, and ROW EXCLUSIVE for writes. */
export type TableLock = 'ROW SHARE' | 'ROW EXCLUSIVE';

export const needsOwner = ({ hasCode, isOfSuperuser }: TableAccess): boolean => hasCode && !isOfSuperuser;

const nameArray = (columns: readonly string[] | null): string =>
  `${columns === null ? 'NULL' : `ARRAY[${columns.map(literal).join(', ')}]`}::pg_catalog.name[]`;

/** Both names are expressions. Every name is quoted, as in statements.ts. */
const quoted = (name: string): string => `'"' || pg_catalog.replace(${name}, '"', '""') || '"'`;

/** SQL: the TableAccess of `pg_class` row `table`, as JSON. */
export function accessSql(table: string, columns: readonly string[] | null): string {
  return `(
  SELECT pg_catalog.json_build_object(
    'name', ${quoted('s.nspname')} || '.' || ${quoted(`${table}.relname`)},
    'owner', r.rolname,
    'isOfSuperuser', r.rolsuper,
    'hasCode', multimaster.has_user_code(${table}.oid, ${nameArray(columns)}),
    'needsView', NOT multimaster.may_write(r.rolname, ${table}.oid, '{SELECT,INSERT,UPDATE,DELETE}'),
    'columns', ${nameArray(columns)},
    'types', multimaster.type_names_of(${table}.oid))
  FROM pg_catalog.pg_authid r, pg_catalog.pg_namespace s
  WHERE r.oid = ${table}.relowner AND s.oid = ${table}.relnamespace)`;
}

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
