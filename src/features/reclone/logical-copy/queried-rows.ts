import { randomUUID } from 'node:crypto';
import type { ServerConnection } from '../../../postgres/connection.ts';
import { literal, quote } from '../../../runtime/sql-text.ts';
import type { SourceTable } from './contents.ts';
import { copyOut } from './copy-stream.ts';

/** Approximate size in bytes of the rows that one `FETCH_BATCH` collects. */
const BATCH = 1024 * 1024;

/** An expression for a row of `columns` in the text format of COPY. */
function copyLine(columns: readonly string[]): string {
  const fields = columns.map(quote).map(
    (column) => String.raw`CASE WHEN num_nulls(v.${column}) = 1 THEN '\N' ELSE replace(replace(replace(replace(
      format('%s', v.${column}) COLLATE "C", '\', '\\'), E'\t', '\t'), E'\n', '\n'), E'\r', '\r') END`,
  );
  return String.raw`array_to_string(ARRAY[${fields.join(', ')}]::text[], E'\t') || E'\n'`;
}

const FETCH_BATCH = `DO $do$
DECLARE
  source refcursor := 'pgmm copy';
  line text;
  lines text[] := '{}';
  size bigint := 0;
BEGIN
  WHILE size < ${BATCH} LOOP
    FETCH source INTO line;
    EXIT WHEN NOT FOUND;
    lines := array_append(lines, line);
    size := size + octet_length(line);
  END LOOP;
  PERFORM set_config('multimaster.copied_rows', array_to_string(lines, ''), true);
END $do$`;

const BATCH_TEXT = `SELECT encode(textsend(current_setting('multimaster.copied_rows')), 'base64')`;

/**
 * Yields the rows of a relation that COPY cannot read directly, such as a materialized view, and returns their number.
 *
 * Planning a query can run the functions of indexes and statistics, so the query runs as the relation's owner. It reads
 * through a view that the proxy creates, so it works even if the owner lacks privileges or the relation is renamed. The
 * caller must close `connection`, which rolls back the creation of the view.
 */
export async function* queriedRows(
  connection: ServerConnection,
  snapshot: string,
  { schema, name, columns, query }: SourceTable,
  relation: number,
): AsyncGenerator<Buffer, number> {
  const view = `multimaster.${quote(`copy ${randomUUID()}`)}`;
  await connection.query(`BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT ${literal(snapshot)};
    SET LOCAL session_replication_role = replica`);
  await connection.query(`SELECT multimaster.execute_quietly(${literal(`CREATE VIEW ${view} AS ${query}`)})`);
  const owners = await connection.query(`
    SELECT o.rolname, o.rolsuper FROM pg_rewrite r, pg_depend d, pg_class c, pg_roles o
    WHERE r.ev_class = ${literal(view)}::regclass AND d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
      AND d.refclassid = 'pg_class'::regclass AND d.refobjid = c.oid AND c.oid = ${relation} AND o.oid = c.relowner`);
  const [owner = null, isSuperuser] = owners.at(0) ?? [];
  if (owner === null) throw new Error(`${quote(schema)}.${quote(name)} was replaced before it was copied`);
  if (isSuperuser === 't') return yield* copyOut(connection, `COPY (TABLE ${view}) TO STDOUT`);
  const asOwner = (statement: string, question = 'SELECT NULL') =>
    connection.query(`SELECT answer FROM multimaster.run_as(${literal(owner)}, ARRAY[${literal(statement)}],
      ${literal(question)}, 'copy', ${literal(owner)})`);
  await connection.query(
    `SELECT multimaster.execute_quietly(${literal(`GRANT SELECT ON ${view} TO ${quote(owner)}`)})`,
  );
  await asOwner(`DECLARE "pgmm copy" NO SCROLL CURSOR FOR SELECT ${copyLine(columns)} FROM ${view} v`);
  for (let rows = 0; ;) {
    const [[batch]] = await asOwner(FETCH_BATCH, BATCH_TEXT);
    const bytes = Buffer.from(batch ?? '', 'base64');
    if (bytes.length === 0) return rows;
    for (let at = bytes.indexOf('\n'); at >= 0; at = bytes.indexOf('\n', at + 1)) rows += 1;
    yield connection.codec?.toUtf8(bytes) ?? bytes;
  }
}
