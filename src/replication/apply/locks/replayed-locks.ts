import { literal, quote } from '../../../runtime/sql-text.ts';
import type { Relation } from '../../pgoutput/messages.ts';
import type { RowLocks } from '../../row-locks/lock-record.ts';
import { ArrayText } from '../bulk/array-text.ts';
import { columnInfo, indexedColumn, lockByImage } from '../bulk/many-rows.ts';
import { MIN_BATCH_ROWS } from '../bulk/sink.ts';
import { USE_GENERIC_PLANS, USE_HASH_JOINS, USE_NESTED_LOOPS, USE_CUSTOM_PLANS } from '../planning.ts';
import type { RolePipeline } from '../roles/role-pipeline.ts';
import type { TableStatements } from '../rows/statements.ts';

const MISSING_TABLE_ERRORS = 'undefined_table OR invalid_schema_name OR wrong_object_type';

/**
 * Returns a statement that locks a table, and ignores a name that is missing or no longer denotes a table. In that case
 * the replayed transaction has renamed or dropped the table, and so already holds a lock on it.
 */
export function lockTable(name: string, mode: string): string {
  const body = `BEGIN LOCK TABLE ONLY ${name} IN ${mode} MODE; EXCEPTION WHEN ${MISSING_TABLE_ERRORS} THEN NULL; END`;
  return `DO ${literal(body)}`;
}

/** Builds a Relation for a table with locked rows. It has only the columns that identify those rows. */
export function lockedRelation(schema: string, { table, columns, byKey }: RowLocks): Relation {
  return {
    id: 0,
    schema,
    name: table,
    identity: byKey ? 'd' : 'f',
    columns: columns.map((name) => ({ name, key: byKey, typeOid: 0 })),
  };
}

/**
 * Returns a statement that locks rows by key, with an array parameter for each key column. Returns undefined if a
 * column has no suitable array type.
 *
 * The locking clause is in a LATERAL subquery, which PostgreSQL then plans separately. Each lookup therefore uses the
 * key's index, regardless of the statistics.
 */
function lockByKeys(table: TableStatements, { columns, mode }: RowLocks): string | undefined {
  const arrays: string[] = [];
  const conditions: string[] = [];
  for (const [i, name] of columns.entries()) {
    const { array = null, equals } = columnInfo(table, i) ?? {};
    if (array === null) return undefined;
    arrays.push(`pg_catalog.unnest($${i + 1}::${array}) AS v${i}`);
    conditions.push(`t.${quote(name)} ${equals ?? '='} s.v${i}`);
  }
  return `SELECT pg_catalog.count(*) FROM (SELECT ${arrays.join(', ')}) s,
    LATERAL (SELECT FROM ONLY ${table.name} t WHERE ${conditions.join(' AND ')} FOR ${mode}) l`;
}

function columnArray(rows: readonly (readonly (Buffer | null)[])[], column: number): Buffer {
  const array = new ArrayText();
  for (const row of rows) array.value(row[column]);
  return array.take();
}

/**
 * Takes the row locks that the transaction holds on its origin. A missing row is ignored: another transaction has
 * deleted it, and that transaction's replay will conflict with the lock on the origin.
 */
export async function lockRows(pipeline: RolePipeline, table: TableStatements, locked: RowLocks): Promise<void> {
  const { byKey, mode } = locked;
  const rows = locked.rows.map((row) => row.map((value) => value && Buffer.from(value)));
  const byKeys = byKey && rows.length >= MIN_BATCH_ROWS ? lockByKeys(table, locked) : undefined;
  if (byKeys !== undefined) {
    const keys = locked.columns.map((_, i) => columnArray(rows, i));
    pipeline.forTable(table.info.access, 'ROW SHARE').once(byKeys, keys);
    await pipeline.room();
    return;
  }
  if (byKey || rows.length < MIN_BATCH_ROWS || table.writtenColumns.length === 0) {
    for (const row of rows) {
      pipeline.forTable(table.info.access, 'ROW SHARE').prepared(table.lock(row, byKey, mode));
      if (pipeline.full) await pipeline.room();
    }
    return;
  }
  const parameters = table.writtenColumns.map((i) => columnArray(rows, i));
  const sink = pipeline.forTable(table.info.access, 'ROW SHARE');
  for (const sql of [USE_CUSTOM_PLANS, USE_HASH_JOINS]) sink.once(sql);
  const indexed = indexedColumn(table, (i) => !rows.every((row) => Buffer.isBuffer(row[i])));
  sink.once(lockByImage(table, indexed, mode), parameters);
  for (const sql of [USE_NESTED_LOOPS, USE_GENERIC_PLANS]) sink.once(sql);
  await pipeline.room();
}
