import { HAS_CONDITION } from '../../catalog/sql/firing.ts';
import { ADDS_CHECKSUMS } from '../../catalog/sql/trigger-functions.ts';
import { SETS_IDENTITY } from '../../catalog/sql/identity-columns.ts';
import { MAY_NOT_HOLD } from '../../catalog/sql/waived-checks.ts';
import { checksOf, computedWith, writerAmong } from '../../catalog/sql/writing-functions.ts';
import { PgError } from '../../runtime/errors.ts';
import { literal, quote } from '../../runtime/sql-text.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { accessSql, type TableAccess } from './table-access.ts';

/**
 * A foreign key of the table, as the child. Names are unquoted; operators are ready to be written between two operands.
 */
export interface ForeignKey {
  /** The constraint's, which stays when it or a table is renamed. */
  readonly oid: string;
  readonly name: string;
  readonly columns: readonly string[];
  readonly parentSchema: string;
  readonly parent: string;
  readonly parentPartitioned: boolean;
  readonly parentAccess: TableAccess;
  readonly parentColumns: readonly string[];
  /** Parent column = child's value, as PostgreSQL's own trigger compares them. */
  readonly parentOperators: readonly string[];
  /** Child column = child's value. */
  readonly childOperators: readonly string[];
  /** FOREIGN KEY … PERIOD of 18: the last column's range must be covered by all its parents together. */
  readonly period: boolean;
}

export interface ColumnInfo {
  readonly name: string;
  /** The type's name with its modifier, qualified. */
  readonly type: string;
  /**
   * Of a domain with a constraint that is NOT VALID, or not immutable: the type below it, which takes the values that
   * are there.
   */
  readonly base: string | null;
  /** Of any domain: the type below it. */
  readonly bare?: string | null;
  readonly generated: boolean;
  /** Of a generated column that is stored: how, and from which columns. */
  readonly computed?: { readonly expression: string; readonly from: readonly string[] } | null;
  /** GENERATED ALWAYS AS IDENTITY: an UPDATE can't set it. */
  readonly identityAlways: boolean;
  /** Part of a unique index that a foreign key could reference. */
  readonly unique?: boolean;
  /** Leads a B-tree index, so rows without a key are better looked for through it. */
  readonly indexed: boolean;
  /**
   * The equality operator of an index that the column is part of. The search path is empty, so the plain `=` of a type
   * such as citext would be another type's.
   */
  readonly equals: string | null;
  /**
   * The type of arrays of it, by which many values can be sent at once; null where a value in an array would be read in
   * another way.
   */
  readonly array: string | null;
}

/** What replay has to know of a local table beyond what the origin's RELATION message says. */
export interface TableInfo {
  readonly oid: string;
  readonly access: TableAccess;
  readonly columns: ReadonlyMap<string, ColumnInfo>;
  readonly foreignKeys: readonly ForeignKey[];
  /**
   * Has a DEFERRABLE unique or exclusion constraint whose trigger does not fire on replay: without it PostgreSQL would
   * accept duplicates (index.c, `indimmediate`).
   */
  readonly uncheckedConstraint: string | null;
  /** Has a DEFERRABLE unique or exclusion constraint at all. */
  readonly deferrable: boolean;
  /** A materialized view. */
  readonly isView: boolean;
  /** Only a subscription brings rows for such a table: other nodes send those of its partitions. */
  readonly isPartitioned?: boolean;
  /** Of a partition: the OID of the topmost table. */
  readonly root?: string | null;
  /** True if this describes partition `oid` under the name of a table above it; see partition-moves.ts. */
  readonly isThroughAncestor?: boolean;
  /** Has a row trigger BEFORE INSERT, or BEFORE UPDATE, whether or not it fires on replay. */
  readonly beforeInsert?: boolean;
  readonly beforeUpdate?: boolean;
  /** Has triggers of the user that fire on replay, and may look at anything. */
  readonly hasTriggers: boolean;
  /** Its generated columns are compared with the origin's; see catalog/sql/generated-columns.ts. */
  readonly hasChecksums?: boolean;
  /** Functions that write rows: one that a CHECK of the table calls, and one that anything else does. */
  readonly writers?: { readonly ofCheck: string | null; readonly other: string | null } | undefined;
  /** All of the above as it was read, to be compared with a later reading. */
  readonly text: string;
}

/** An operator by its oid, as `OPERATOR(schema.name)`. */
const operator = (oid: string) => `(
  SELECT pg_catalog.format('OPERATOR(%I.%s)', n.nspname, o.oprname)
  FROM pg_catalog.pg_operator o JOIN pg_catalog.pg_namespace n ON n.oid = o.oprnamespace WHERE o.oid = ${oid})`;

const operators = (oids: string) => `(
  SELECT pg_catalog.json_agg(${operator('u.op')} ORDER BY u.n) FROM pg_catalog.unnest(${oids}) WITH ORDINALITY u(op, n))`;

const columnNames = (table: string, numbers: string) => `(
  SELECT pg_catalog.json_agg(a.attname ORDER BY u.n) FROM pg_catalog.unnest(${numbers}) WITH ORDINALITY u(attnum, n)
  JOIN pg_catalog.pg_attribute a ON a.attrelid = ${table} AND a.attnum = u.attnum)`;

/** Key columns of usable B-tree indexes, with their operator class. */
const INDEXED = `
  SELECT u.attnum, u.n, u.opclass, i.indisreplident, i.indisprimary
  FROM pg_catalog.pg_index i
  JOIN pg_catalog.pg_class ic ON ic.oid = i.indexrelid
  JOIN pg_catalog.pg_am am ON am.oid = ic.relam AND am.amname = 'btree',
  ROWS FROM (pg_catalog.unnest(i.indkey::pg_catalog.int2[]), pg_catalog.unnest(i.indclass::pg_catalog.oid[]))
    WITH ORDINALITY u(attnum, opclass, n)
  WHERE i.indrelid = c.oid AND i.indisvalid AND i.indpred IS NULL AND u.opclass IS NOT NULL`;

/** The type below the domains of column `a`. */
const BELOW_DOMAINS = `
  WITH RECURSIVE below (type, modifier, domain) AS (
    SELECT a.atttypid, a.atttypmod, NULL::pg_catalog.oid
    UNION ALL SELECT t.typbasetype, t.typtypmod, t.oid FROM below b JOIN pg_catalog.pg_type t ON t.oid = b.type
    WHERE t.typtype = 'd'
  )
  SELECT pg_catalog.format_type(b.type, b.modifier) FROM below b JOIN pg_catalog.pg_type t ON t.oid = b.type
  WHERE t.typtype <> 'd'`;

const COLUMNS = `
  SELECT pg_catalog.json_agg(pg_catalog.json_build_object(
    'name', a.attname,
    'type', pg_catalog.format_type(a.atttypid, a.atttypmod),
    'base', CASE WHEN t.typtype = 'd' THEN (${BELOW_DOMAINS} AND EXISTS (
      SELECT FROM below d JOIN pg_catalog.pg_constraint k ON k.contypid = d.domain WHERE ${MAY_NOT_HOLD})) END,
    'bare', CASE WHEN t.typtype = 'd' THEN (${BELOW_DOMAINS}) END,
    'generated', a.attgenerated <> '',
    'computed', (
      SELECT pg_catalog.json_build_object('expression', pg_catalog.pg_get_expr(g.adbin, g.adrelid), 'from', (
        SELECT coalesce(pg_catalog.json_agg(f.attname ORDER BY f.attnum), '[]') FROM pg_catalog.pg_attribute f
        WHERE f.attrelid = g.adrelid AND f.attnum <> g.adnum AND EXISTS (
          SELECT FROM pg_catalog.pg_depend d WHERE d.classid = 'pg_catalog.pg_attrdef'::pg_catalog.regclass AND d.objid = g.oid
            AND d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refobjid = f.attrelid AND d.refobjsubid = f.attnum)))
      FROM pg_catalog.pg_attrdef g WHERE a.attgenerated = 's' AND g.adrelid = a.attrelid AND g.adnum = a.attnum),
    'identityAlways', a.attidentity = 'a',
    'unique', EXISTS (
      SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisunique AND i.indexprs IS NULL
        AND i.indpred IS NULL AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])),
    'indexed', EXISTS (SELECT FROM (${INDEXED}) x WHERE x.attnum = a.attnum AND x.n = 1),
    'equals', (
      SELECT ${operator('ao.amopopr')}
      FROM (${INDEXED}) x
      JOIN pg_catalog.pg_opclass oc ON oc.oid = x.opclass
      JOIN pg_catalog.pg_amop ao ON ao.amopfamily = oc.opcfamily AND ao.amopstrategy = 3
        AND ao.amoplefttype = oc.opcintype AND ao.amoprighttype = oc.opcintype
      WHERE x.attnum = a.attnum ORDER BY x.indisreplident DESC, x.indisprimary DESC, x.n LIMIT 1),
    'array', CASE WHEN t.typtype IN ('b', 'e', 'r', 'm') AND t.typdelim = ',' AND t.typarray <> 0 THEN pg_catalog.format_type(t.typarray, -1) END
  ) ORDER BY a.attnum)
  FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped`;

function foreignKeys(serverVersion: number): string {
  const enforced = serverVersion >= 180_000 ? 'AND k.conenforced' : '';
  return `
  SELECT pg_catalog.json_agg(pg_catalog.json_build_object(
    'oid', k.oid,
    'name', k.conname,
    'columns', ${columnNames('k.conrelid', 'k.conkey')},
    'parentSchema', pn.nspname,
    'parent', p.relname,
    'parentPartitioned', p.relkind = 'p',
    'parentAccess', ${accessSql('p', null)},
    'parentColumns', ${columnNames('k.confrelid', 'k.confkey')},
    'parentOperators', ${operators('k.conpfeqop')},
    'childOperators', ${operators('k.conffeqop')},
    'period', ${serverVersion >= 180_000 ? 'k.conperiod' : 'false'}
  ))
  FROM pg_catalog.pg_constraint k
  JOIN pg_catalog.pg_class p ON p.oid = k.confrelid
  JOIN pg_catalog.pg_namespace pn ON pn.oid = p.relnamespace
  -- A partitioned parent has one more constraint per partition, of the same child: the root's is enough.
  LEFT JOIN pg_catalog.pg_constraint root ON root.oid = k.conparentid AND root.conrelid = k.conrelid
  WHERE k.conrelid = c.oid AND k.contype = 'f' AND root.oid IS NULL ${enforced}
    -- ALTER TABLE ... DISABLE TRIGGER ALL
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgconstraint = k.oid AND t.tgrelid = k.conrelid AND t.tgenabled = 'D'
      AND t.tgfoid = 'pg_catalog."RI_FKey_check_ins"'::pg_catalog.regproc)`;
}

const DEFERRABLE = `
  FROM pg_catalog.pg_constraint k JOIN pg_catalog.pg_trigger t ON t.tgconstraint = k.oid AND t.tgrelid = k.conrelid
  WHERE k.conrelid = c.oid AND k.contype IN ('p', 'u', 'x') AND k.condeferrable`;

/** Whether table `c` may call functions of users: most do not, and to look closer takes a millisecond. */
const CALLS_FUNCTIONS = `c.relchecks > 0
  OR EXISTS (SELECT FROM pg_catalog.pg_attribute a
    WHERE a.attrelid = c.oid AND (a.attgenerated <> '' OR a.atttypid >= 16384))
  OR EXISTS (SELECT FROM pg_catalog.pg_index i
    WHERE i.indrelid = c.oid AND (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL))`;

/** Bits of `pg_trigger.tgtype`. */
const BEFORE_INSERT_OF_ROW = 7;
const BEFORE_UPDATE_OF_ROW = 19;

const hasTrigger = (type: number): string => `EXISTS (
    SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = c.oid AND t.tgtype & ${type} = ${type}
      AND NOT ${SETS_IDENTITY})`;

async function loadWriters(connection: ServerConnection, schema: string, name: string): Promise<TableInfo['writers']> {
  const table = `${literal(`${quote(schema)}.${quote(name)}`)}::pg_catalog.regclass`;
  const [[ofCheck, other]] = await connection.query(
    `SELECT ${writerAmong(checksOf(table))}, ${writerAmong(computedWith(table))}`,
  );
  return { ofCheck, other };
}

function query(schema: string, name: string, columns: readonly string[] | null, serverVersion: number): string {
  return `
SELECT pg_catalog.json_build_object(
  'oid', c.oid,
  'access', ${accessSql('c', columns)},
  'columns', (${COLUMNS}),
  'foreignKeys', (${foreignKeys(serverVersion)}),
  'uncheckedConstraint', (
    SELECT pg_catalog.min(k.conname::pg_catalog.text) ${DEFERRABLE} AND t.tgenabled NOT IN ('A', 'R')),
  'deferrable', EXISTS (SELECT ${DEFERRABLE}),
  'isView', c.relkind = 'm',
  'isPartitioned', c.relkind = 'p',
  'root', CASE WHEN c.relispartition THEN pg_catalog.pg_partition_root(c.oid)::pg_catalog.oid END,
  'beforeInsert', ${hasTrigger(BEFORE_INSERT_OF_ROW)},
  'beforeUpdate', ${hasTrigger(BEFORE_UPDATE_OF_ROW)},
  'hasTriggers', EXISTS (
    SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = c.oid AND NOT t.tgisinternal AND t.tgenabled IN ('A', 'R')
      AND NOT ${HAS_CONDITION}),
  'hasChecksums', EXISTS (
    SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = c.oid AND ${ADDS_CHECKSUMS}),
  'callsFunctions', ${CALLS_FUNCTIONS}
)::pg_catalog.text
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE n.nspname = ${literal(schema)} AND c.relname = ${literal(name)}`;
}

/**
 * Looks a table up over the apply session's own connection, so that DDL of the transaction in progress is seen.
 * `columns` are those that an INSERT will name, if there can be one.
 */
export async function loadTableInfo(
  connection: ServerConnection,
  { schema, name }: { readonly schema: string; readonly name: string },
  columns: readonly string[] | null,
): Promise<TableInfo> {
  const rows = await connection.query(query(schema, name, columns, connection.serverVersion));
  const text = rows[0]?.[0];
  if (typeof text !== 'string') throw new PgError('42P01', `table "${schema}"."${name}" does not exist on this node`);
  const { callsFunctions, ...found } = JSON.parse(text) as Omit<TableInfo, 'columns' | 'foreignKeys' | 'text'> & {
    columns: ColumnInfo[] | null;
    foreignKeys: ForeignKey[] | null;
    callsFunctions: boolean;
  };
  return {
    ...found,
    columns: new Map((found.columns ?? []).map((column) => [column.name, column])),
    foreignKeys: found.foreignKeys ?? [],
    writers: callsFunctions ? await loadWriters(connection, schema, name) : undefined,
    text,
  };
}
