import { literal } from '../../runtime/sql-text.ts';

/** What decides as whom statements about a table run; see catalog/sql/user-code.ts. */
export interface TableAccess {
  /** The table's name as SQL. */
  readonly name: string;
  readonly owner: string;
  readonly ownerId: string;
  readonly isOfSuperuser: boolean;
  /** The OIDs of all superusers, whose tables, types and C functions were trusted. */
  readonly superusers: readonly string[];
  /** True if a statement about the table can call a function that is not known to be harmless. */
  readonly hasCode: boolean;
  /** True if the owner cannot read and write all rows with its own privileges. */
  readonly needsView: boolean;
  /** The columns that an INSERT names; null if there is no INSERT. */
  readonly columns: readonly string[] | null;
  /** The names of the columns' types that are not built in. */
  readonly types: string;
}

export const needsOwner = ({ hasCode, isOfSuperuser }: TableAccess): boolean => hasCode && !isOfSuperuser;

export const nameArray = (columns: readonly string[] | null): string =>
  `${columns === null ? 'NULL' : `ARRAY[${columns.map(literal).join(', ')}]`}::pg_catalog.name[]`;

/** SQL: whether a role can read and write all rows of a table. */
export const reachesAllRows = (role: string, table: string): string =>
  `multimaster.may_write(${role}, ${table}, '{SELECT,INSERT,UPDATE,DELETE}')`;

/** Both names are expressions. Every name is quoted, as in statements.ts. */
const quoted = (name: string): string => `'"' || pg_catalog.replace(${name}, '"', '""') || '"'`;

/** SQL: the TableAccess of `pg_class` row `table`, as JSON. */
export function accessSql(table: string, columns: readonly string[] | null): string {
  return `(
  SELECT pg_catalog.json_build_object(
    'name', ${quoted('s.nspname')} || '.' || ${quoted(`${table}.relname`)},
    'owner', r.rolname,
    'ownerId', r.oid,
    'isOfSuperuser', r.rolsuper,
    'superusers', ARRAY(SELECT u.oid FROM pg_catalog.pg_authid u WHERE u.rolsuper ORDER BY u.oid),
    'hasCode', multimaster.has_user_code(${table}.oid, ${nameArray(columns)}),
    'needsView', NOT ${reachesAllRows('r.rolname', `${table}.oid`)},
    'columns', ${nameArray(columns)},
    'types', multimaster.type_names_of(${table}.oid))
  FROM pg_catalog.pg_authid r, pg_catalog.pg_namespace s
  WHERE r.oid = ${table}.relowner AND s.oid = ${table}.relnamespace)`;
}
