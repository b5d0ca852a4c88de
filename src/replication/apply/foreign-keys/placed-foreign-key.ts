import { quote } from '../../../runtime/sql-text.ts';
import type { Relation } from '../../pgoutput/messages.ts';
import type { ForeignKey, TableInfo } from '../rows/table-info.ts';

/**
 * A foreign key together with the positions of its columns in the decoded rows. A generated column is not sent, so the
 * positions of the columns that it is computed from are listed instead.
 */
export interface PlacedForeignKey {
  readonly foreignKey: ForeignKey;
  readonly positions: readonly number[];
  /**
   * For each of `positions`: true for a column of the foreign key, false for a mere input of a generated column. A row
   * with NULL in a column of the foreign key needs no parent.
   */
  readonly isKey: readonly boolean[];
  readonly hasGenerated: boolean;
  /** Returns a typed SQL expression for each column of the foreign key, given a placeholder for each of `positions`. */
  readonly key: (placeholders: readonly string[]) => readonly string[];
}

export function placeForeignKey(relation: Relation, info: TableInfo, foreignKey: ForeignKey): PlacedForeignKey {
  const inputs = (name: string) => info.columns.get(name)?.computed?.from ?? [name];
  const names = [...new Set(foreignKey.columns.flatMap(inputs))];
  const typeOf = (name: string) => info.columns.get(name)?.type ?? 'pg_catalog.text';
  const key = (placeholders: readonly string[]) => {
    const value = (name: string) => `${placeholders[names.indexOf(name)]}::${typeOf(name)}`;
    return foreignKey.columns.map((name) => {
      const computed = info.columns.get(name)?.computed;
      // Cast a domain to its base type. The query may run as the parent table's owner, who must not execute the
      // constraints of the child's domain.
      const bare = info.columns.get(name)?.bare ?? typeOf(name);
      if (computed === undefined || computed === null) return `${placeholders[names.indexOf(name)]}::${bare}`;
      const row = computed.from.map((input) => `${value(input)} AS ${quote(input)}`).join(', ');
      return `(SELECT ${computed.expression} FROM (SELECT ${row}) g)::${typeOf(name)}`;
    });
  };
  return {
    foreignKey,
    positions: names.map((name) => relation.columns.findIndex((column) => column.name === name)),
    isKey: names.map((name) => foreignKey.columns.includes(name)),
    hasGenerated: foreignKey.columns.some((name) => (info.columns.get(name)?.computed ?? null) !== null),
    key,
  };
}

/**
 * Returns a value as an inline SQL expression, for statements that contain a generated column's expression. Such a
 * statement must be parsed as the table's owner, which RoleBatch does only for statements without parameters.
 */
export const constant = (value: Buffer | null): string => {
  if (value === null) return 'NULL';
  const bytes = `pg_catalog.decode('${value.toString('hex')}', 'hex')`;
  return `(CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) ANY ('{UTF8,SQL_ASCII}')
    THEN pg_catalog.convert_from(${bytes}, pg_catalog.getdatabaseencoding()) ELSE multimaster.from_utf8(${bytes}) END)`;
};

/**
 * Returns a query that finds and locks the parent row, as ri_triggers.c does. `placeholders` match `placed.positions`.
 */
export function parentSql(placed: PlacedForeignKey, placeholders: readonly string[]): string {
  const values = placed.key(placeholders);
  const parent = lockParentSql(placed.foreignKey, values);
  if (!placed.hasGenerated) return parent;
  // A foreign key that contains a NULL needs no parent row. The proxy cannot tell whether a generated column is NULL,
  // because only the server can compute it, so the query makes that test.
  return `SELECT WHERE ${values.map((value) => `${value} IS NULL`).join(' OR ')} OR EXISTS (${parent})`;
}

function lockParentSql(foreignKey: ForeignKey, values: readonly string[]): string {
  const { parentSchema, parent: name, parentPartitioned, parentColumns, parentOperators, period } = foreignKey;
  const table = `${parentPartitioned ? '' : 'ONLY '}${quote(parentSchema)}.${quote(name)}`;
  const last = parentColumns.length - 1;
  const equal = parentColumns.map((column, at) => `p.${quote(column)} ${parentOperators[at]} ${values[at]}`);
  if (!period) return `SELECT FROM ${table} p WHERE ${equal.join(' AND ')} FOR KEY SHARE OF p`;
  const span = `p.${quote(parentColumns[last])}`;
  const conditions = [...equal.slice(0, last), `${span} OPERATOR(pg_catalog.&&) ${values[last]}`].join(' AND ');
  return `SELECT FROM (SELECT ${span} AS span FROM ${table} p WHERE ${conditions} FOR KEY SHARE OF p) x
    HAVING ${values[last]} OPERATOR(pg_catalog.<@) pg_catalog.range_agg(x.span)`;
}
