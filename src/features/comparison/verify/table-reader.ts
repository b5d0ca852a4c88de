import type pg from 'pg';
import { COMPARED_COLUMN, COMPARED_VALUE, comparedRow } from '../../../catalog/sql/fragments.ts';
import { CommandError } from '../../../cluster/links/command-channel.ts';
import { COLUMN_TYPES, queryRows, type TableSource } from './read-table.ts';
import { INTERRUPTED, pagesOf, type LocalSnapshot } from './snapshot.ts';
import { pacedParts } from './scan-pace.ts';

export interface Table extends TableSource {
  readonly oid: number;
  readonly unlogged: boolean;
  /** The estimated size. */
  readonly bytes: number;
}

interface KnownTable extends Table {
  readonly filenode: number;
  readonly types: string;
  /** An expression such as `ROW(a, b)`. The columns are sorted by name, so their order in the table does not matter. */
  readonly row: string;
}

interface Column {
  /** The name, quoted if necessary. */
  readonly name: string;
  readonly isKey: boolean;
  /** The expression that is shown, and the list of expressions that are compared. */
  readonly shown: string;
  readonly compared: string;
}

/** The rows of a table whose hashes have one of the values `buckets` in their lowest `bits` bits. */
export interface Selection {
  readonly table: string;
  /** Whether only the key is hashed, so that all versions of a row are in the same bucket. */
  readonly byKey: boolean;
  readonly bits: number;
  readonly buckets: readonly string[];
}

/** A distinct row. The arrays are in the order of `TableReader.columns`. */
export interface FoundRow {
  readonly bucket: string;
  readonly hash: string;
  readonly count: string;
  readonly row: string;
  readonly values: readonly (string | null)[];
  readonly hashes: readonly string[];
}

/** The number of characters after which the text of a row, and of one value, is cut off. */
const MAX_ROW = 65_536;
const MAX_VALUE = 200;

const plainColumn = (name: string, isKey: boolean, shown = name): Column => ({ name, isKey, shown, compared: shown });

/** The catalogs that store large objects. Owners are compared by name, because their OIDs can differ. */
const CATALOGS = new Map([
  ['pg_catalog.pg_largeobject', [plainColumn('data', false), plainColumn('loid', true), plainColumn('pageno', true)]],
  [
    'pg_catalog.pg_largeobject_metadata',
    [
      plainColumn('oid', true),
      plainColumn('lomowner', false, 'pg_catalog.pg_get_userbyid(lomowner)'),
      plainColumn('lomacl', false),
      plainColumn('comment', false, `pg_catalog.obj_description(oid, 'pg_largeobject')`),
    ],
  ],
]);

/** Lists the relations to compare: ordinary tables (including leaf partitions), materialized views, and CATALOGS. */
const TABLES = `
SELECT format('%I.%I', n.nspname, c.relname) AS name, c.relpersistence = 'u' AS unlogged, c.relkind AS kind, c.oid,
  ${COLUMN_TYPES} AS types,
  c.relfilenode AS filenode, c.relpages * current_setting('block_size')::float8 AS bytes, ${comparedRow('c.oid')} AS row
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'm') AND c.relpersistence <> 't' AND (c.relkind = 'r' OR c.relispopulated)
  AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'pg_toast', 'multimaster')
  AND n.nspname NOT LIKE 'pg\\_temp\\_%' OR c.oid = ANY ('{${[...CATALOGS.keys()].join()}}'::regclass[])`;

const COLUMNS = `
SELECT quote_ident(a.attname) AS name, ${COMPARED_VALUE} AS shown, ${COMPARED_COLUMN} AS compared, coalesce((
  SELECT a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1]) FROM pg_index i
  WHERE i.indrelid = a.attrelid AND (i.indisprimary OR i.indisreplident) ORDER BY i.indisprimary DESC LIMIT 1
), false) AS "isKey"
FROM pg_attribute a WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum`;

const IS_UNCHANGED = 'SELECT WHERE to_regclass($1) = $2::oid AND pg_relation_filenode($2::oid) = $3';

/** A hash of the enum labels and the attributes of composite types that a table's columns use, at any depth. */
const TEXT_FORM = `
WITH RECURSIVE used (oid) AS (
  SELECT reltype FROM pg_class WHERE oid = $1
  UNION SELECT part FROM used JOIN pg_type t USING (oid), LATERAL (
    VALUES (t.typelem), (t.typbasetype) UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid
    UNION ALL SELECT rngsubtype FROM pg_range WHERE t.oid IN (rngtypid, rngmultitypid)) p (part))
SELECT concat(
  (SELECT sum(hashtext(concat(e.oid, ' ', e.xmin))) FROM used JOIN pg_enum e ON e.enumtypid = used.oid), ' ',
  (SELECT sum(hashtext(concat(a.attrelid, ' ', a.xmin)))
   FROM used JOIN pg_type t USING (oid) JOIN pg_attribute a ON a.attrelid = t.typrelid)) AS form`;

const add = (a = '0', b = '0'): string => String(BigInt(a) + BigInt(b));
const rowOf = (columns: readonly Column[]): string => `ROW(${columns.map(({ compared }) => compared).join(', ')})`;
/** The "C" collation gives a text the same hash on every server. */
const textOf = (row: string): string => `(${row})::text COLLATE "C"`;
const shortened = (text: string, max: number): string =>
  `left(${text}, ${max}) || CASE WHEN length(${text}) > ${max} THEN '...' ELSE '' END`;
const bucketOf = (bits: number): string => `(h & ${BigInt.asIntN(64, (1n << BigInt(bits)) - 1n)})`;
const isSelected = ({ bits, buckets }: Selection): string =>
  `${bucketOf(bits)} = ANY ('{${buckets.map(BigInt).join()}}'::int8[])`;

/** Reads the tables of one snapshot. A caller's table name only selects an entry of `list`, and never becomes SQL. */
export class TableReader {
  /** The bytes that a scan may read in a second. */
  maxRate: number | undefined;
  readonly #snapshot: LocalSnapshot;
  readonly #tables = new Map<string, KnownTable>();

  constructor(snapshot: LocalSnapshot) {
    this.#snapshot = snapshot;
  }

  async *list(): AsyncGenerator<Table[]> {
    for await (const page of pagesOf<KnownTable>(this.#snapshot.client, TABLES)) {
      for (const table of page) {
        const columns = CATALOGS.get(table.name);
        this.#tables.set(table.name, columns === undefined ? table : { ...table, row: rowOf(columns) });
      }
      yield page.map(({ name, oid, kind, unlogged, bytes }) => ({ name, oid, kind, unlogged, bytes }));
    }
  }

  async columns(table: string): Promise<readonly Column[]> {
    return CATALOGS.get(table) ?? (await this.#snapshot.client.query<Column>(COLUMNS, [this.#find(table).oid])).rows;
  }

  /** Throws if a type of the table has changed since the snapshot. Output functions ignore the snapshot. */
  async refuseNewTextForm(table: string): Promise<void> {
    const read = async (client: pg.Client): Promise<string> =>
      (await client.query<{ form: string }>(TEXT_FORM, [this.#find(table).oid])).rows[0].form;
    if ((await read(this.#snapshot.client)) !== (await read(this.#snapshot.second)))
      throw new CommandError(INTERRUPTED, `a type of table ${table} was altered while it was being compared`);
  }

  /**
   * Computes a table's digest. Each row is hashed with two seeds, and the 64-bit hashes are summed for each seed, so
   * the probability of a collision is 2^-128. A sum does not depend on row order and, unlike XOR, does not let
   * identical rows cancel out. OFFSET 0 keeps the planner from computing each row's text once for each seed.
   */
  async digest(table: string): Promise<{ readonly rows: number; readonly text: string }> {
    const parts = this.#query<Record<'rows' | 'a' | 'b', string>>(
      table,
      [],
      (part) => `SELECT count(*)::text AS rows, coalesce(sum(hashtextextended(t, 0)), 0)::text AS a,
         coalesce(sum(hashtextextended(t, 1)), 0)::text AS b FROM (SELECT t FROM source WHERE ${part} OFFSET 0) s`,
    );
    let [rows, a, b] = ['0', '0', '0'];
    for await (const part of parts) [rows, a, b] = [add(rows, part.rows), add(a, part.a), add(b, part.b)];
    return { rows: Number(rows), text: `${rows} rows, digest ${a}/${b}` };
  }

  /** Divides the selected rows by the lowest `bits` bits of their hashes, and returns a checksum of each bucket. */
  async sums(selection: Selection, bits: number): Promise<Record<'bucket' | 'sum', string>[]> {
    const parts = this.#query<Record<'bucket' | 'count' | 'sum', string>>(
      selection.table,
      [await this.#hash(selection)],
      (part) => `SELECT ${bucketOf(bits)}::text AS bucket, count(*)::text, sum(hashtextextended(t, 1))::text
       FROM source WHERE ${part} AND ${isSelected(selection)} GROUP BY 1`,
    );
    const totals = new Map<string, readonly string[]>();
    for await (const { bucket, count, sum } of parts)
      totals.set(bucket, [add(totals.get(bucket)?.[0], count), add(totals.get(bucket)?.[1], sum)]);
    return Array.from(totals, ([bucket, total]) => ({ bucket, sum: total.join('/') }));
  }

  async rows(selection: Selection): Promise<FoundRow[]> {
    const columns = await this.columns(selection.table);
    // format() calls the type's output function, whereas a cast to text could call a user's function.
    const values = columns.map(
      ({ shown }) => `CASE num_nulls(${shown}) WHEN 0 THEN ${shortened(`format('%s', ${shown})`, MAX_VALUE)} END`,
    );
    const hashes = columns.map((column) => `hashtextextended(${textOf(rowOf([column]))}, 0)`);
    const array = (items: readonly string[]): string => `ARRAY[${items.map(textOf).join(', ')}]::text[]`;
    const parts = this.#query<FoundRow>(
      selection.table,
      [await this.#hash(selection), `${array(values)} AS v`, `${array(hashes)} AS hashes`],
      (part) =>
        `SELECT h::text AS bucket, hashtextextended(t, 1)::text AS hash, ${shortened('t', MAX_ROW)} AS row,
           v AS values, hashes, count(*)::text AS count
         FROM source WHERE ${part} AND ${isSelected(selection)} GROUP BY 1, 2, 3, 4, 5`,
    );
    const found = new Map<string, FoundRow>();
    for await (const row of parts) found.set(row.hash, { ...row, count: add(found.get(row.hash)?.count, row.count) });
    return [...found.values()];
  }

  async #hash({ table, byKey }: Selection): Promise<string> {
    const row = byKey ? rowOf((await this.columns(table)).filter(({ isKey }) => isKey)) : this.#find(table).row;
    return `hashtextextended(${textOf(row)}, 0) AS h`;
  }

  /**
   * Runs a query on `source`, which has the text of each row in column `t`, and the columns `more`. Under `maxRate`,
   * the query runs once for each part of the table, and must apply the condition `part`.
   */
  async *#query<Row extends pg.QueryResultRow>(
    name: string,
    more: readonly string[],
    query: (part: string) => string,
  ): AsyncGenerator<Row> {
    const [table, { second }] = [this.#find(name), this.#snapshot];
    const columns = ['ctid AS tid', `${textOf(table.row)} AS t`, ...more].join(', ');
    for await (const part of this.maxRate === undefined ? ['true'] : pacedParts(second, table.oid, this.maxRate)) {
      const rows = await queryRows<Row>(this.#snapshot, table, columns, query(part));
      // A table that was truncated, rewritten or replaced after the snapshot appears empty in that snapshot.
      const { rowCount } = await second.query(IS_UNCHANGED, [name, table.oid, table.filenode]);
      if (rowCount === 0)
        throw new CommandError(INTERRUPTED, `table ${name} was rewritten while it was being compared`);
      yield* rows;
    }
  }

  #find(name: string): KnownTable {
    const table = this.#tables.get(name);
    if (table === undefined) throw new Error(`table ${name} is not among the tables to compare`);
    return table;
  }
}
