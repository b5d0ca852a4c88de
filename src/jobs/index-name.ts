import type { ControlClient } from '../postgres/control-client.ts';
import { asPgError } from '../postgres/errors.ts';
import { PgError } from '../runtime/errors.ts';
import { quote } from '../runtime/sql-text.ts';
import type { AnnouncedDdl } from '../ports/schema.ts';
import { onOtherTable, withIndexName, type JobStatement } from '../sql/jobs.ts';

/** PostgreSQL's limit for names, in bytes. */
const LONGEST = 63;

/**
 * Gives an index a name that the client left to PostgreSQL, as each node might choose another one. PostgreSQL is asked
 * for it with an empty temporary table of the same name and columns, which nobody else ever sees.
 */
export async function nameIndex(
  client: ControlClient,
  job: JobStatement,
  as: AnnouncedDdl,
): Promise<{ readonly job: JobStatement; readonly statement: string }> {
  try {
    await client.query('BEGIN; SET LOCAL session_replication_role = replica; SET LOCAL client_min_messages = error');
    for (const [name, value] of Object.entries(as.settings))
      await client.query('SELECT pg_catalog.set_config($1, $2, true)', [name, value]);
    const name = await choose(client, job.target ?? '', as.statement);
    return { job: { ...job, name }, statement: withIndexName(as.statement, name) };
  } catch (error) {
    throw asPgError(error);
  } finally {
    await client.query('ROLLBACK').catch(() => undefined); // the connection is lost, and its transaction with it
  }
}

/** Runs under the client's search_path, so its queries qualify every operator. */
async function choose(client: ControlClient, target: string, statement: string): Promise<string> {
  const found = await client.query<{ schema: string; table: string }>(
    `SELECT n.nspname AS schema, c.relname AS table
     FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) c.relnamespace
     WHERE c.oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass($1)`,
    [target],
  );
  if (found.rows.length === 0) throw new PgError('42P01', `relation "${target.replaceAll('"', '')}" does not exist`);
  const [{ schema, table }] = found.rows;
  const copy = `pg_temp.${quote(table)}`;
  await client.query(`CREATE TEMPORARY TABLE ${quote(table)} (LIKE ${target})`);
  await client.query(onOtherTable(statement, copy));
  const made = await client.query<{ name: string }>(
    `SELECT c.relname AS name
     FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) i.indexrelid
     WHERE i.indrelid OPERATOR(pg_catalog.=) pg_catalog.to_regclass($1)`,
    [copy],
  );
  for (let number = 0; ; number++) {
    const name = numbered(made.rows[0].name, number);
    const { rows } = await client.query<{ free: boolean }>('SELECT pg_catalog.to_regclass($1) IS NULL AS free', [
      `${quote(schema)}.${quote(name)}`,
    ]);
    if (rows[0].free) return name;
  }
}

/** As PostgreSQL does where a name is taken: t_a_idx, t_a_idx1, t_a_idx2. */
function numbered(name: string, number: number): string {
  if (number === 0) return name;
  const suffix = `_idx${number}`;
  let stem = name.replace(/_idx$/, '');
  while (Buffer.byteLength(stem + suffix) > LONGEST) stem = Array.from(stem).slice(0, -1).join('');
  return stem + suffix;
}
