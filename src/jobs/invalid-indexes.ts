import { PgError } from '../runtime/errors.ts';
import { literal } from '../runtime/sql-text.ts';
import type { InvalidIndex } from './core/next-step.ts';
import { buildDefinition } from './index-build.ts';
import { listIn, type JobNote } from './job.ts';
import type { WorkSession } from './work-session.ts';

/**
 * An index whose concurrent build fails stays behind as invalid, to be dropped or built again by REINDEX. Later
 * statements name it on every node, so all must have it, and alike: in use by no query, and kept up by no write.
 */

/** Not those of TOAST tables and temporary ones, whose names are each node's own. */
const INVALID = `
SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name, pg_catalog.pg_get_indexdef(i.indexrelid) AS definition,
  coalesce((SELECT s.spcname FROM pg_catalog.pg_tablespace s WHERE s.oid = c.reltablespace), '') AS tablespace
FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE NOT i.indisvalid AND c.relkind = 'i' AND n.nspname !~ '^pg_(toast|temp_)'`;

export async function invalidIndexes(session: WorkSession): Promise<InvalidIndex[]> {
  return await session.run<InvalidIndex>(INVALID);
}

/** This node's build may have failed as well, may have come to its end, or was never begun. */
export async function leaveInvalid(session: WorkSession, index: InvalidIndex): Promise<void> {
  if (!(await session.has(index.name))) await create(session, index);
  await invalidate(session, index.name);
}

/** For a job's note: REINDEX makes these valid, which may succeed on some nodes only. */
export async function noteInvalid(session: WorkSession): Promise<JobNote> {
  return { invalid: (await invalidIndexes(session)).map(({ name }) => name) };
}

export async function invalidateAgain(session: WorkSession, note: JobNote): Promise<void> {
  for (const name of listIn(note, 'invalid')) await invalidate(session, name);
}

/** Where there is such an index. */
export async function invalidate(session: WorkSession, name: string): Promise<void> {
  const rows = await session.run<{ table: string; isValid: boolean; isTable: boolean }>(
    `SELECT i.indrelid::pg_catalog.regclass::pg_catalog.text AS table, i.indisvalid AS "isValid", t.relkind = 'r' AS "isTable"
     FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class t ON t.oid = i.indrelid
     WHERE i.indexrelid = pg_catalog.to_regclass($1) AND (i.indisvalid OR i.indisready)`,
    [name],
  );
  for (const { table, isValid, isTable } of rows) {
    // Queries that use it must be over before writes pass it by; those behind the lock do not wait for long.
    const lock = isValid && isTable ? `SET LOCAL lock_timeout = '200ms'; LOCK TABLE ONLY ${table};` : '';
    // A change of the table's own row makes every session plan anew.
    await session.run(`${lock}
      UPDATE pg_catalog.pg_index SET indisvalid = false, indisready = false WHERE indexrelid = ${literal(name)}::pg_catalog.regclass;
      UPDATE pg_catalog.pg_class SET relname = relname WHERE oid = ${literal(table)}::pg_catalog.regclass`);
  }
}

/** The table, a column or a function was dropped since the build failed, and the index with it where it was. */
const GONE = /^(?:42P01|3F000|42703|42883|42704)$/;
/** The guard does not let this node read the definition, or the client does not own the table. */
const REFUSED = /^(?:0A000|42501)$/;

/** As a rule the build fails here as it did elsewhere, and leaves what is wanted. */
async function create(session: WorkSession, { name, definition, tablespace }: InvalidIndex): Promise<void> {
  await session.run(`SET default_tablespace = ${literal(tablespace)}`);
  try {
    await buildDefinition(session, definition);
  } catch (error) {
    const isFinal = error instanceof PgError && (GONE.test(error.sqlstate) || REFUSED.test(error.sqlstate));
    if (!isFinal && !(await session.has(name))) throw error;
  }
}
