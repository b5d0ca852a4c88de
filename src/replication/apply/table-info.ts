import { checksOf, computedWith, writerAmong } from '../../catalog/sql/writing-functions.ts';
import { PgError } from '../../runtime/errors.ts';
import { literal, quote } from '../../runtime/sql-text.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { nameArray, type TableAccess } from './table-access.ts';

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

async function loadWriters(connection: ServerConnection, schema: string, name: string): Promise<TableInfo['writers']> {
  const table = `${literal(`${quote(schema)}.${quote(name)}`)}::pg_catalog.regclass`;
  const [[ofCheck, other]] = await connection.query(
    `SELECT ${writerAmong(checksOf(table))}, ${writerAmong(computedWith(table))}`,
  );
  return { ofCheck, other };
}

/** A session's first lookup makes the plans, which is most of its cost. This one does that, and locks no user table. */
export const PLAN_LOOKUP = `SELECT multimaster.table_info('pg_catalog', 'pg_am', NULL)`;

/**
 * Looks a table up over the apply session's own connection, so that DDL of the transaction in progress is seen.
 * `columns` are those that an INSERT will name, if there can be one.
 */
export async function loadTableInfo(
  connection: ServerConnection,
  { schema, name }: { readonly schema: string; readonly name: string },
  columns: readonly string[] | null,
): Promise<TableInfo> {
  const rows = await connection.query(
    `SELECT multimaster.table_info(${literal(schema)}, ${literal(name)}, ${nameArray(columns)})`,
  );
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
