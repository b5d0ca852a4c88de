import type { ControlClient } from '../../postgres/control-client.ts';
import { PgError } from '../../runtime/errors.ts';
import { literal } from '../../runtime/sql-text.ts';

/** The number of entries that a node sends. It is limited because the answer shares a link with heartbeats. */
const MAX_ENTRIES = 1000;

/** The utility statements that the proxy adds to a client's session. A client's own BEGIN or SHOW is never slow. */
const OWN_COMMANDS = [
  String.raw`(BEGIN|START TRANSACTION|COMMIT|ROLLBACK|PREPARE TRANSACTION|SAVEPOINT|RELEASE|SHOW)\M`,
  String.raw`(RE)?SET (LOCAL )?(multimaster\.|default_transaction_read_only|TRANSACTION READ)`,
  String.raw`(UN)?LISTEN "pgmm:|CALL multimaster\.|DO \$\w*\$.*multimaster\.`,
].join('|');

const OWN_FUNCTIONS = 'current_setting|set_config|pg_backend_pid|has_function_privilege';
/** The queries that the proxy adds have one of these names, always with its schema, and read no table of a user. */
const OWN_NAMES = String.raw`multimaster\.|pg_catalog\.((${OWN_FUNCTIONS})\(|=\)|float4\))`;
const OTHER_TABLE = String.raw`(?<!DISTINCT )\m(FROM|JOIN)\s+(?![\s(]|pg_catalog\.|multimaster\.|LATERAL\M|ROWS\M)`;

/** pg_stat_statements keeps only a text, so that must tell. The proxy's own connections are not tracked at all. */
const IS_OWN = `regexp_replace(s.query, ${literal(String.raw`^(/\*[^*]*\*/|\s)+`)}, '') ~ ${literal(
  `^(${OWN_COMMANDS}|SELECT .*(${OWN_NAMES}))`,
)} AND (s.query !~ 'SELECT ' OR s.query !~* ${literal(OTHER_TABLE)})`;

/**
 * Each entry is ranked by the measure that puts it first. Entries without a query ID are those that the role may not
 * read. Statements inside functions are omitted, because their time is part of the calling statement's.
 */
const ENTRIES = `SELECT coalesce(json_agg(q), '[]')::text FROM (
  SELECT u.rolname AS usename, d.datname, md5(s.query) AS digest, left(s.query, 2048) AS query, s.calls,
    s.total_exec_time, s.min_exec_time, s.max_exec_time, s.total_plan_time, s.rows, s.shared_blks_hit,
    s.shared_blks_read, s.temp_blks_written, s.wal_bytes
  FROM %s.pg_stat_statements s LEFT JOIN pg_roles u ON u.oid = s.userid JOIN pg_database d ON d.oid = s.dbid
  WHERE s.toplevel AND s.queryid IS NOT NULL AND NOT (%s)
  ORDER BY least(rank() OVER (ORDER BY s.total_exec_time DESC), rank() OVER (ORDER BY s.mean_exec_time DESC),
    rank() OVER (ORDER BY s.max_exec_time DESC))
  LIMIT ${MAX_ENTRIES}) q`;

/** The owner of the extension's schema could replace the view, so the query runs in a restricted operation. */
const READ = `SELECT multimaster.ask_as($1, format($2, e.extnamespace::regnamespace, $3::text), 'statements') AS json
FROM pg_extension e WHERE e.extname = 'pg_stat_statements'`;

/** Returns the entries of this server's pg_stat_statements that a role may read, as a JSON array. */
export async function readStatements(client: ControlClient, role: string): Promise<string> {
  const found = (await client.ask<{ json: string }>(READ, [role, ENTRIES, IS_OWN])).rows.at(0);
  if (found === undefined) throw new PgError('55000', 'extension "pg_stat_statements" is not installed');
  return found.json;
}
