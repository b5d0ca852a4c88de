import { checksOf, computedWith, writerAmong } from '../../../catalog/sql/fragments.ts';
import { PgError } from '../../../runtime/errors.ts';
import { literal, quote } from '../../../runtime/sql-text.ts';
import type { ServerConnection } from '../../../postgres/connection.ts';
import { nameArray, type TableAccess } from '../roles/table-access.ts';

/**
 * A foreign key by which the table references a parent. Names are unquoted, and operators can be used in SQL as they
 * are.
 */
export interface ForeignKey {
  /** The constraint's OID, which survives a rename of the constraint or of a table. */
  readonly oid: string;
  readonly name: string;
  readonly columns: readonly string[];
  readonly parentSchema: string;
  readonly parent: string;
  readonly parentPartitioned: boolean;
  readonly parentAccess: TableAccess;
  readonly parentColumns: readonly string[];
  /** The operators that compare each parent column with a child's value, as in PostgreSQL's own trigger. */
  readonly parentOperators: readonly string[];
  /** The operators that compare each referencing column with a value of its own type. */
  readonly childOperators: readonly string[];
  /** True for FOREIGN KEY ... PERIOD (PostgreSQL 18): the parent rows together must cover the last column's range. */
  readonly period: boolean;
  readonly deferrable?: boolean;
}

export interface ColumnInfo {
  readonly name: string;
  /** The type's name with its modifier, qualified. */
  readonly type: string;
  /**
   * The base type of the column's domain, if the domain has a constraint that is NOT VALID or not immutable. Stored
   * values may violate such a constraint, so replay casts them to the base type.
   */
  readonly base: string | null;
  /** The base type, if the column's type is a domain of any kind. */
  readonly bare?: string | null;
  /** True if the type's output function can give different values the same text (catalog/sql/replay/exact-text.sql). */
  readonly lossy?: boolean;
  readonly generated: boolean;
  /** The expression and the input columns of a stored generated column. */
  readonly computed?: { readonly expression: string; readonly from: readonly string[] } | null;
  /** True for GENERATED ALWAYS AS IDENTITY, which an UPDATE cannot set. */
  readonly identityAlways: boolean;
  /** True if the column is part of a unique index that a foreign key could reference. */
  readonly unique?: boolean;
  /** True if this is the first column of a B-tree index, which speeds up finding the rows of a keyless table. */
  readonly indexed: boolean;
  /**
   * The qualified equality operator of an index on the column. Replay has an empty search path, so for a type such as
   * citext a plain `=` would resolve to another type's operator.
   */
  readonly equals: string | null;
  /**
   * The array type in which many values of the column can be sent at once. Null if an array element would be parsed
   * differently from a single value.
   */
  readonly array: string | null;
}

/** The facts about a local table that replay needs in addition to the origin's RELATION message. */
export interface TableInfo {
  readonly oid: string;
  readonly access: TableAccess;
  readonly columns: ReadonlyMap<string, ColumnInfo>;
  readonly foreignKeys: readonly ForeignKey[];
  /**
   * The name of a DEFERRABLE unique or exclusion constraint whose trigger does not fire on replay, if there is one.
   * Without the trigger, PostgreSQL would accept duplicates (`indimmediate` in index.c).
   */
  readonly uncheckedConstraint: string | null;
  /** True if the table has any DEFERRABLE unique or exclusion constraint. */
  readonly deferrable: boolean;
  /** True for a materialized view. */
  readonly isView: boolean;
  /**
   * True for a partitioned table. Changes name such a table only if they come from a subscription: changes from other
   * nodes name its partitions.
   */
  readonly isPartitioned?: boolean;
  /** The OID of the root of the partition tree, if the table is a partition. */
  readonly root?: string | null;
  /** True if statements access the partition `oid` through one of its ancestors; see partition-moves.ts. */
  readonly isThroughAncestor?: boolean;
  /** Whether the table has a BEFORE INSERT or BEFORE UPDATE row trigger, even one that does not fire on replay. */
  readonly beforeInsert?: boolean;
  readonly beforeUpdate?: boolean;
  /** True if the table has user-defined triggers that fire on replay. Such triggers may read any table. */
  readonly hasTriggers: boolean;
  /**
   * True if the values of generated columns are compared with the origin's; see
   * catalog/sql/replay/generated-columns.sql.
   */
  readonly hasChecksums?: boolean;
  /**
   * The names of row-writing functions that the table calls: `ofCheck` from a CHECK constraint, and `other` from a
   * domain, index or generated column.
   */
  readonly writers?: { readonly ofCheck: string | null; readonly other: string | null } | undefined;
  /** True if a write of a row may call a user's function, whose text may not show that it writes. */
  readonly evaluatesCode?: boolean;
  /** The JSON from which this object was parsed. Comparing it with a later lookup detects a changed definition. */
  readonly text: string;
}

async function loadWriters(connection: ServerConnection, schema: string, name: string): Promise<TableInfo['writers']> {
  const table = `${literal(`${quote(schema)}.${quote(name)}`)}::pg_catalog.regclass`;
  const [[ofCheck, other]] = await connection.query(
    `SELECT ${writerAmong(checksOf(table))}, ${writerAmong(computedWith(table))}`,
  );
  return { ofCheck, other };
}

/** A warm-up lookup that locks no user table. Most of the cost of a session's first lookup is planning its queries. */
export const PLAN_LOOKUP = `SELECT multimaster.table_info('pg_catalog', 'pg_am', NULL)`;

/**
 * Reads a table's definition on the apply session's own connection, so that the transaction's uncommitted DDL is
 * visible. `columns` are the columns that an INSERT will name, or null if there will be no INSERT.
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
