import { PgError } from '../../runtime/errors.ts';
import { textOf } from '../../runtime/sql-text.ts';
import type { Sweep } from '../../sql/jobs/jobs.ts';
import type { WorkSession } from './work-session.ts';

const VERSION = `pg_catalog.current_setting('server_version_num')::pg_catalog.int4`;
const OWNS_DATABASE = `pg_catalog.pg_has_role(
  (SELECT d.datdba FROM pg_catalog.pg_database d WHERE d.datname = pg_catalog.current_database()), 'USAGE')`;
/** The role pg_maintain and the MAINTAIN privilege exist only from PostgreSQL 17 on. */
const MAINTAINS_ALL = `CASE WHEN ${VERSION} >= 170000 THEN pg_catalog.pg_has_role('pg_maintain', 'USAGE')
  ELSE false END`;
const MAINTAINS = `CASE WHEN ${VERSION} >= 170000 THEN pg_catalog.has_table_privilege(c.oid, 'MAINTAIN')
  ELSE pg_catalog.pg_has_role(c.relowner, 'USAGE') END`;

/**
 * Returns the tables that VACUUM FULL, CLUSTER or REINDEX processes when the statement names no table. Tables for which
 * the client lacks the privilege are omitted.
 */
export async function impliedTables(session: WorkSession, tag: string, sweep: Sweep): Promise<string[]> {
  const { over, schema } = sweep;
  const conditions = [tag === 'VACUUM' ? `(${MAINTAINS} OR ${OWNS_DATABASE} AND NOT c.relisshared)` : MAINTAINS];
  if (schema !== undefined) conditions.push(`n.nspname = ${textOf(schema)}`);
  if (over === 'catalogs') conditions.push(`n.nspname = 'pg_catalog'`);
  if (over === 'clustered')
    conditions.push('EXISTS (SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisclustered)');
  if (tag === 'REINDEX') {
    await checkReindex(session, sweep);
    // Skip tables without indexes, for which REINDEX TABLE would send the client a notice.
    conditions.push('EXISTS (SELECT FROM pg_catalog.pg_index i WHERE i.indrelid IN (c.oid, c.reltoastrelid))');
    // From PostgreSQL 16 on, REINDEX DATABASE leaves the catalogs to REINDEX SYSTEM.
    if (over === 'tables' && schema === undefined)
      conditions.push(`(n.nspname <> 'pg_catalog' OR ${VERSION} < 160000)`);
  }
  const rows = await session.askAsClient<{ name: string }>(
    `SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name
     FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     WHERE c.relkind IN ('r', 'm') AND c.relpersistence <> 't' AND n.nspname <> 'multimaster'
       AND n.nspname !~ '^pg_temp_'
       AND ${conditions.join(' AND ')}
     ORDER BY n.nspname = 'pg_catalog', n.nspname, c.relname`,
  );
  return rows.map(({ name }) => name);
}

/** Returns the roots of the partitioned tables that the client may analyze. They have no storage to rewrite. */
export async function partitionedTables(session: WorkSession): Promise<string[]> {
  const rows = await session.askAsClient<{ name: string }>(
    `SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name
     FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     WHERE c.relkind = 'p' AND NOT c.relispartition AND n.nspname !~ '^pg_temp_' AND (${MAINTAINS} OR ${OWNS_DATABASE})
       AND pg_catalog.has_schema_privilege(n.oid, 'USAGE')`,
  );
  return rows.map(({ name }) => name);
}

/** Repeats the checks that PostgreSQL makes for REINDEX SCHEMA, DATABASE or SYSTEM before it processes any table. */
async function checkReindex(session: WorkSession, { schema, database }: Sweep): Promise<void> {
  const owns =
    schema === undefined
      ? OWNS_DATABASE
      : `(SELECT pg_catalog.pg_has_role(n.nspowner, 'USAGE') FROM pg_catalog.pg_namespace n
           WHERE n.nspname = ${textOf(schema)})`;
  const [{ current, isOwner, maintains }] = await session.askAsClient<{
    current: string;
    isOwner: boolean | null;
    maintains: boolean;
  }>(`SELECT pg_catalog.current_database() AS current, ${owns} AS "isOwner", ${MAINTAINS_ALL} AS maintains`);
  if (isOwner === null) throw new PgError('3F000', `schema "${schema}" does not exist`);
  if (database !== undefined && database !== current)
    throw new PgError('0A000', 'can only reindex the currently open database');
  if (!isOwner && !maintains)
    throw new PgError('42501', `must be owner of ${schema === undefined ? `database ${current}` : `schema ${schema}`}`);
}
