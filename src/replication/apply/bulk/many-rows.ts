import { quote } from '../../../runtime/sql-text.ts';
import type { PlacedForeignKey } from '../foreign-keys/placed-foreign-key.ts';
import { exactText, type TableStatements } from '../rows/statements.ts';
import type { ColumnInfo } from '../rows/table-info.ts';

/**
 * Builds statements that apply many changes to one table. The values are passed as one array parameter for each column.
 * A column without a suitable array type (see `ColumnInfo.array`) uses text[], and each element is cast.
 */

export const columnInfo = ({ relation, info }: TableStatements, i: number): ColumnInfo | undefined =>
  info.columns.get(relation.columns[i].name);

/** Returns a FROM item `s` that unnests the array parameters. Column `s.v1` has the elements of $1, and so on. */
function unnestParameters(table: TableStatements, columns: readonly number[], more: readonly string[] = []): string {
  const types = [...columns.map((i) => columnInfo(table, i)?.array ?? 'pg_catalog.text[]'), ...more];
  const arrays = types.map((type, at) => `pg_catalog.unnest($${at + 1}::${type})`);
  return `ROWS FROM (${arrays.join(', ')}) s (${types.map((_, at) => `v${at + 1}`).join(', ')})`;
}

function value(table: TableStatements, i: number, at: number, from = 's'): string {
  const column = columnInfo(table, i);
  const name = `${from}.v${at + 1}`;
  return column === undefined || column.array !== null ? name : `${name}::${column.base ?? column.type}`;
}

const quoted = (table: TableStatements, i: number): string => quote(table.relation.columns[i].name);

/**
 * Returns an UPDATE of the rows `t` with the values in `from`. If the table has a BEFORE UPDATE trigger, setting a
 * unique column takes a row lock that blocks foreign key checks, even if the value stays the same. On such a table, the
 * unique columns are therefore set only in rows where they change.
 */
function update(table: TableStatements, written: readonly number[], from: string, found: string): string {
  return table.updateSql(
    written.map((i, at) => [i, value(table, i, at, from)]),
    (i) => table.info.beforeUpdate === true && columnInfo(table, i)?.unique === true,
    (set) => `UPDATE ONLY ${table.name} t SET ${set} FROM ${found}`,
    't.',
  );
}

/** Inserts rows. Parameters: an array for each written column. */
export function insertMany(table: TableStatements): string {
  const columns = table.writtenColumns;
  return `INSERT INTO ${table.name} (${columns.map((i) => quoted(table, i)).join(', ')}) OVERRIDING SYSTEM VALUE
    SELECT ${columns.map((i, at) => value(table, i, at)).join(', ')} FROM ${unnestParameters(table, columns)}`;
}

/**
 * Returns an UPDATE of rows by key, or a DELETE if `written` is empty. Parameters: an array for each written column,
 * then an array for each key column.
 *
 * The LATERAL subquery forces an index lookup for each key. After a VACUUM during a bulk load, the statistics can show
 * a full table as empty, and a plain join would then compare every row with every key.
 */
export function changeByKey(table: TableStatements, written: readonly number[], key: readonly number[]): string {
  const { equals = '=', array = null } = columnInfo(table, key[0]) ?? {};
  // The order of deletes does not matter, so a single index scan can find all rows.
  if (written.length === 0 && key.length === 1 && array !== null)
    return `DELETE FROM ONLY ${table.name} t WHERE t.${quoted(table, key[0])} ${equals} ANY ($1::${array})`;
  const conditions = key.map(
    (i, at) => `k.${quoted(table, i)} ${columnInfo(table, i)?.equals ?? '='} ${value(table, i, written.length + at)}`,
  );
  const found = `${unnestParameters(table, [...written, ...key])},
    LATERAL (SELECT k.ctid AS at FROM ONLY ${table.name} k WHERE ${conditions.join(' AND ')} OFFSET 0) f
    WHERE t.ctid = f.at`;
  if (written.length === 0) return `DELETE FROM ONLY ${table.name} t USING ${found}`;
  return update(table, written, 's', found);
}

/**
 * Returns a query that looks up rows by key, and checks whether each has the given values in a foreign key's columns.
 * The query yields the ordinals of the rows that do not. Parameters: an array for each key column, an array for each
 * column in `placed.positions`, and an array with each row's ordinal.
 */
export function rowsWithout(table: TableStatements, placed: PlacedForeignKey): string {
  const columns = [...table.keyColumns, ...placed.positions];
  const values = columns.map((i, at) => value(table, i, at));
  return `SELECT ARRAY(SELECT s.v${columns.length + 1} FROM ${unnestParameters(table, columns, ['pg_catalog.int4[]'])}
    WHERE NOT EXISTS (${table.rowWithSql(placed, values)} OFFSET 0))`;
}

const image = (values: readonly string[]): string =>
  `ROW(${values.join(', ')})::pg_catalog.text COLLATE pg_catalog."C"`;

/** The image of the row `t`, with each value in the text that the origin sends. */
const storedImage = (table: TableStatements): string =>
  image(
    table.writtenColumns.map((i) => {
      const column = `t.${quoted(table, i)}`;
      return columnInfo(table, i)?.lossy === true ? exactText(column) : column;
    }),
  );

/** Returns an indexed column for finding a batch's rows. Skips columns with NULLs, which `= ANY` cannot match. */
export function indexedColumn(table: TableStatements, hasNulls: (column: number) => boolean): number | undefined {
  return table.writtenColumns.find((i) => {
    const info = columnInfo(table, i);
    return info?.indexed === true && info.array !== null && !hasNulls(i);
  });
}

/**
 * Returns the index condition on column `indexed`. `before` is the number of parameters before the old rows' arrays.
 */
function lookup(table: TableStatements, indexed: number | undefined, before: number): string {
  if (indexed === undefined) return 'true';
  const { equals, array } = columnInfo(table, indexed) ?? {};
  const parameter = before + table.writtenColumns.indexOf(indexed) + 1;
  return `t.${quoted(table, indexed)} ${equals ?? '='} ANY ($${parameter}::${array ?? ''})`;
}

/**
 * Returns an UPDATE of a keyless table, or a DELETE if `written` is empty. Rows are matched by their text form. The
 * table may contain duplicates: if the parameters list a row n times, only n of its duplicates are changed. The table
 * is scanned once, through the index on column `indexed` if there is one.
 *
 * Parameters: an array for each written column, an array for each column of the old rows, and an array with each row's
 * ordinal among its duplicates.
 */
export function changeByImage(table: TableStatements, written: readonly number[], indexed: number | undefined): string {
  const columns = table.writtenColumns;
  const arrays = unnestParameters(table, written, [...columns.map(() => 'pg_catalog.text[]'), 'pg_catalog.int4[]']);
  const old = image(columns.map((_, at) => `s.v${written.length + at + 1}`));
  const here = storedImage(table);
  const last = written.length + columns.length + 1;
  const found = `found w WHERE t.ctid = w.at AND ${here} = w.image`;
  const change =
    written.length === 0 ? `DELETE FROM ONLY ${table.name} t USING ${found}` : update(table, written, 'w', found);
  return `WITH wanted AS MATERIALIZED (
      SELECT s.*, pg_catalog.hashtextextended(s.image, 0) AS hash FROM (SELECT s.*, ${old} AS image FROM ${arrays}) s),
    here AS MATERIALIZED (
      SELECT x.at, x.hash, pg_catalog.row_number() OVER (PARTITION BY x.hash) AS n
      FROM (SELECT t.ctid AS at, pg_catalog.hashtextextended(${here}, 0) AS hash FROM ONLY ${table.name} t
        WHERE ${lookup(table, indexed, written.length)} OFFSET 0) x
      WHERE x.hash IN (SELECT hash FROM wanted)),
    found AS MATERIALIZED (SELECT w.*, h.at FROM wanted w JOIN here h ON h.hash = w.hash AND h.n = w.v${last})
    ${change.replace(/^WITH /, ', ')}`;
}

/**
 * Returns a query that locks all rows with the given values in one table scan. Parameters: an array for each column.
 */
export function lockByImage(table: TableStatements, indexed: number | undefined, mode: string): string {
  const columns = table.writtenColumns;
  const arrays = unnestParameters(
    table,
    [],
    columns.map(() => 'pg_catalog.text[]'),
  );
  const wanted = image(columns.map((_, at) => `s.v${at + 1}`));
  const here = storedImage(table);
  return `SELECT FROM ONLY ${table.name} t
    WHERE ${here} IN (SELECT ${wanted} FROM ${arrays}) AND ${lookup(table, indexed, 0)} FOR ${mode} OF t`;
}
