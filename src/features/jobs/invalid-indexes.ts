import { PgError } from '../../runtime/errors.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { InvalidIndex } from './core/next-step.ts';
import { buildDefinition } from './index-build.ts';
import { listIn, type JobCommand, type JobNote } from './job.ts';
import type { WorkSession } from './work-session.ts';

/**
 * A failed concurrent build leaves an invalid index, which the user later drops or rebuilds with REINDEX. Those
 * statements run on every node, so every node must have the index in the same state: not used by queries (`indisvalid`
 * is false) and not maintained by writes (`indisready` is false).
 */

/** Finds invalid indexes, except those of TOAST tables and temporary tables, whose names differ between nodes. */
const INVALID = `
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, pg_catalog.pg_get_indexdef(i.indexrelid) AS definition,
  coalesce((SELECT s.spcname FROM pg_catalog.pg_tablespace s WHERE s.oid = c.reltablespace), '') AS tablespace
FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE NOT i.indisvalid AND c.relkind = 'i' AND n.nspname !~ '^pg_(toast|temp_)'`;

export async function invalidIndexes(session: WorkSession): Promise<InvalidIndex[]> {
  return await session.run<InvalidIndex>(INVALID);
}

/** Ensures that the index exists here and is invalid, whether the local build failed, succeeded or never began. */
export async function ensureInvalidIndex(session: WorkSession, index: InvalidIndex): Promise<void> {
  if (!(await session.hasRelation(index.name))) await create(session, index);
  await invalidate(session, index.name);
}

/**
 * Lists the invalid indexes of a job's tables before the job begins. REINDEX makes them valid but may succeed on only
 * some nodes, so undoing the job has to invalidate them again.
 */
export async function invalidIndexNote(session: WorkSession, command: JobCommand): Promise<JobNote> {
  const sql = `${INVALID} AND i.indrelid IN (SELECT multimaster.tables_of_job($1))`;
  return { invalid: (await session.run<InvalidIndex>(sql, [JSON.stringify(command)])).map(({ name }) => name) };
}

export async function invalidateAgain(session: WorkSession, note: JobNote): Promise<void> {
  for (const name of listIn(note, 'invalid')) await invalidate(session, name);
}

/** Marks an index as neither valid nor ready. Does nothing if the index does not exist. */
export async function invalidate(session: WorkSession, name: string): Promise<void> {
  const rows = await session.run<{ table: string; isValid: boolean; isTable: boolean }>(
    `SELECT i.indrelid::pg_catalog.regclass::pg_catalog.text AS table, i.indisvalid AS "isValid",
       t.relkind = 'r' AS "isTable"
     FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class t ON t.oid = i.indrelid
     WHERE i.indexrelid = pg_catalog.to_regclass($1) AND (i.indisvalid OR i.indisready)`,
    [name],
  );
  for (const { table, isValid, isTable } of rows) {
    // Lock the table, because queries that use the index must end before writes stop maintaining it. The short timeout
    // limits how long other sessions queue behind the lock request.
    const lock = isValid && isTable ? `SET LOCAL lock_timeout = '200ms'; LOCK TABLE ONLY ${table};` : '';
    // The no-op update of the table's pg_class row invalidates the cached plans of every session.
    await session.run(`${lock}
      UPDATE pg_catalog.pg_index SET indisvalid = false, indisready = false
      WHERE indexrelid = ${literal(name)}::pg_catalog.regclass;
      UPDATE pg_catalog.pg_class SET relname = relname WHERE oid = ${literal(table)}::pg_catalog.regclass`);
  }
}

/**
 * The SQLSTATEs raised when an index's table, column or function has been dropped. That DROP has also removed the index
 * from the other nodes, so this node need not create it.
 */
const OBJECT_DROPPED = /^(?:42P01|3F000|42703|42883|42704)$/;
/** SQLSTATEs that mean that the proxy refuses an index definition as unsafe, or the client does not own the table. */
const REFUSED = /^(?:0A000|42501)$/;

/**
 * Builds an index that has failed on another node. The build usually fails here too, which leaves the invalid index
 * that the caller wants.
 */
async function create(session: WorkSession, { name, definition, tablespace }: InvalidIndex): Promise<void> {
  await session.run(`SET default_tablespace = ${literal(tablespace)}`);
  try {
    await buildDefinition(session, definition);
  } catch (error) {
    const isFinal = error instanceof PgError && (OBJECT_DROPPED.test(error.sqlstate) || REFUSED.test(error.sqlstate));
    if (!isFinal && !(await session.hasRelation(name))) throw error;
  }
}
