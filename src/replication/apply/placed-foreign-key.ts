import { quote } from '../../runtime/sql-text.ts';
import type { Relation } from '../pgoutput/messages.ts';
import type { ForeignKey, TableInfo } from './table-info.ts';

/**
 * A foreign key with the places, in the rows that arrive, of what its values are made of: its columns, and instead of a
 * generated one, which is not sent, the columns that it is computed from.
 */
export interface PlacedForeignKey {
  readonly foreignKey: ForeignKey;
  readonly positions: readonly number[];
  /** Whether NULL at the position of the same place means that no parent is needed. */
  readonly isKey: readonly boolean[];
  readonly hasGenerated: boolean;
  /**
   * The values of the foreign key's columns as SQL with their types, from the placeholders of what is at `positions`.
   */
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
      // The parent's owner must not run the constraints of the child's domain.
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

/** For a statement that the owner must parse, because it contains the expression of a generated column. */
export const constant = (value: Buffer | null): string => {
  if (value === null) return 'NULL';
  const bytes = `pg_catalog.decode('${value.toString('hex')}', 'hex')`;
  return `(CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) ANY ('{UTF8,SQL_ASCII}')
    THEN pg_catalog.convert_from(${bytes}, pg_catalog.getdatabaseencoding()) ELSE multimaster.from_utf8(${bytes}) END)`;
};

/** Finds the parent and locks it, as ri_triggers.c does; `placeholders` are those of what is at `positions`. */
export function parentSql(placed: PlacedForeignKey, placeholders: readonly string[]): string {
  const values = placed.key(placeholders);
  const parent = lockParentSql(placed.foreignKey, values);
  if (!placed.hasGenerated) return parent;
  // Only the server knows what it computes: a NULL needs no parent.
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
