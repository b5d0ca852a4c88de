import type { ConflictVictim } from '../../../ports/conflicts.ts';
import { PREPARED_PID, type Migration, type RelationLock, type TableUser } from '../../../ports/migrations.ts';
import type { ControlClient } from '../../../postgres/control-client.ts';
import type { StrongMode } from '../../../sql/schema/lock-modes.ts';
import { PROCESS_KIND, type ProcessKind } from './process-kinds.ts';
import { identifiersIn, readName } from '../../../runtime/sql-text.ts';

/** The locks of a migration, with the names resolved. */
export interface ResolvedLocks {
  /** The locks that the migration's transaction does not hold yet. */
  readonly all: readonly RelationLock[];
  /**
   * The subset of `all` that the statement acquires first, in the order of acquisition. Omits relations that LOCK TABLE
   * cannot lock.
   */
  readonly named: readonly RelationLock[];
  /** True if the transaction or its session holds a lock that another session could wait for. */
  readonly holdsLocks: boolean;
}

const QUALIFIED = `pg_catalog.format('%I.%I', n.nspname, c.relname)`;

/**
 * Resolves the table names of a migration's locks. The query reads only catalogs, so it waits for no lock. It omits
 * relations that the role may not lock, and names that a temporary relation may hide. OFFSET 0 prevents a plan that
 * scans all of pg_class, and pg_depend finds the rows for which their own catalog has no index. The LIMIT removes no
 * row. It lowers the planner's estimate, by which each execution sizes the hash table of the recursive query.
 */
const RESOLVE = `
WITH RECURSIVE wanted AS (
  SELECT * FROM ROWS FROM (pg_catalog.json_to_recordset($1)
    AS (schema name, name name, mode text, recurses bool, related text, "constraint" name)) WITH ORDINALITY
  LIMIT pg_catalog.json_array_length($1)
), found AS (
  SELECT w.*, c.oid, c.relkind, c.relowner,
    pg_catalog.rank() OVER (PARTITION BY w.ordinality ORDER BY pg_catalog.array_position($2::name[], n.nspname))
  FROM wanted w, LATERAL (
    SELECT oid, nspname FROM pg_catalog.pg_namespace
    WHERE nspname = ANY (CASE w.schema WHEN '' THEN $2::name[] ELSE ARRAY[w.schema] END) OFFSET 0
  ) n, LATERAL (
    SELECT oid, relkind, relowner FROM pg_catalog.pg_class WHERE relname = w.name AND relnamespace = n.oid
    UNION ALL SELECT oid, relkind, relowner FROM pg_catalog.pg_class WHERE w.related = 'type' AND oid = ANY ((
      SELECT multimaster.tables_storing(t.oid) FROM pg_catalog.pg_type t
      WHERE t.typname = w.name AND t.typnamespace = n.oid)::oid[])
    UNION ALL SELECT oid, relkind, relowner FROM pg_catalog.pg_class WHERE w.name = '' AND oid = ANY (ARRAY(
      SELECT CASE WHEN classid = 'pg_catalog.pg_class'::pg_catalog.regclass THEN objid END FROM pg_catalog.pg_depend
      WHERE refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND refobjid = n.oid)) OFFSET 0
  ) c
  WHERE w.schema <> ''
    OR pg_catalog.has_schema_privilege((SELECT oid FROM pg_catalog.pg_roles WHERE rolname = $3), n.oid, 'USAGE')
    AND NOT EXISTS (
      SELECT FROM pg_catalog.pg_class t
      WHERE t.relname = w.name AND t.relnamespace::pg_catalog.regnamespace::text LIKE 'pg\\_temp\\_%' OFFSET 0)
), locked (oid, mode, recurses, related, "constraint", place) AS (
  SELECT f.oid, f.mode, f.recurses, f.related, f."constraint",
    CASE WHEN f.name <> '' AND f.related IS DISTINCT FROM 'type' THEN f.ordinality END
  FROM found f JOIN pg_catalog.pg_roles r ON r.rolname = $3
  WHERE f.rank = 1 AND (pg_catalog.pg_has_role(r.oid, f.relowner, 'USAGE')
    OR pg_catalog.has_table_privilege(r.oid, f.oid, 'UPDATE, DELETE, TRUNCATE'))
  UNION
  SELECT e.oid, l.mode, e.recurses, CASE WHEN e.recurses THEN l.related END, NULL, e.place FROM locked l, LATERAL (
    SELECT inhrelid, true, NULL::int8 FROM pg_catalog.pg_inherits WHERE l.recurses AND inhparent = l.oid
    UNION ALL SELECT pg_catalog.unnest(multimaster.tables_storing(reltype)), false, NULL FROM pg_catalog.pg_class
      WHERE l.related = 'row type' AND oid = l.oid
    UNION ALL SELECT indrelid, false, l.place FROM pg_catalog.pg_index
      WHERE l.related = 'indexed' AND indexrelid = l.oid
    UNION ALL SELECT inhparent, false, l.place - 1 FROM pg_catalog.pg_inherits
      JOIN pg_catalog.pg_partitioned_table ON partrelid = inhparent WHERE l.related = 'dropped' AND inhrelid = l.oid
    UNION ALL SELECT confrelid, false, NULL FROM pg_catalog.pg_constraint
      WHERE conrelid = l.oid AND (l.related = 'dropped' AND conparentid = 0 OR conname = l."constraint")
    UNION ALL SELECT conrelid, true, NULL FROM pg_catalog.pg_constraint
      WHERE l.related = 'referencing' AND confrelid = l.oid AND oid = ANY (ARRAY(
        SELECT objid FROM pg_catalog.pg_depend
        WHERE refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND refobjid = l.oid))
  ) e (oid, recurses, place)
), held AS MATERIALIZED (SELECT locktype, relation, mode FROM pg_catalog.pg_locks WHERE pid = $4 AND granted)
SELECT ${QUALIFIED} AS relation, l.mode, pg_catalog.min(l.place) IS NOT NULL AND c.relkind IN ('r', 'p') AS is_named,
  EXISTS (SELECT FROM held WHERE locktype <> 'virtualxid') AS holds_locks
FROM locked l, LATERAL (SELECT * FROM pg_catalog.pg_class WHERE oid = l.oid OFFSET 0) c,
  LATERAL (SELECT nspname FROM pg_catalog.pg_namespace WHERE oid = c.relnamespace OFFSET 0) n
WHERE c.relkind IN ('r', 'p', 'v', 'm', 'f') AND n.nspname NOT LIKE 'pg\\_%' AND NOT EXISTS (
  SELECT FROM held h WHERE h.relation = c.oid
    AND h.mode IN ('AccessExclusiveLock', pg_catalog.replace(pg_catalog.initcap(l.mode), ' ', '') || 'Lock'))
GROUP BY n.nspname, c.relname, c.relkind, l.mode ORDER BY pg_catalog.min(l.place)`;

/**
 * Finds the transactions whose locks conflict with the given locks, according to "Conflicting Lock Modes" in
 * PostgreSQL's manual. A parallel query is listed once, without its workers. Ordinary autovacuum is omitted, so that
 * the migration goes on to request its lock: only a queued request makes PostgreSQL cancel autovacuum.
 */
const USERS = `
WITH locks AS MATERIALIZED (SELECT * FROM pg_catalog.pg_locks WHERE granted)
SELECT DISTINCT ON (l.pid, l.virtualtransaction) coalesce(l.pid, ${PREPARED_PID}) AS pid,
  l.virtualtransaction AS transaction, w.relation,
  coalesce(1000 * pg_catalog.date_part('epoch', pg_catalog.clock_timestamp() - coalesce(a.xact_start, p.prepared)), 0)
    AS age,
  a.wait_event_type IS NOT DISTINCT FROM 'Lock' AS "isWaiting",
  ${PROCESS_KIND} AS kind
FROM ROWS FROM (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::text[])) w (relation, mode)
JOIN locks l ON l.relation = pg_catalog.to_regclass(w.relation) AND l.locktype = 'relation'
LEFT JOIN pg_catalog.pg_stat_get_activity(NULL) a ON a.pid = l.pid
LEFT JOIN (locks x JOIN pg_catalog.pg_prepared_xact() p ON p.transaction = x.transactionid)
  ON l.pid IS NULL AND x.virtualtransaction = l.virtualtransaction
WHERE l.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())
  AND CASE WHEN l.pid IS NULL THEN p.gid NOT LIKE 'pgmm:%'
    WHEN a.backend_type = 'autovacuum worker' THEN a.query LIKE '%(to prevent wraparound)'
    ELSE a.backend_type <> 'parallel worker' END
  AND CASE l.mode
    WHEN 'SIReadLock' THEN false
    WHEN 'AccessShareLock' THEN w.mode = 'ACCESS EXCLUSIVE'
    WHEN 'RowShareLock' THEN w.mode IN ('EXCLUSIVE', 'ACCESS EXCLUSIVE')
    WHEN 'ShareLock' THEN w.mode <> 'SHARE'
    ELSE true END`;

/** Splits a search_path value into schema names. */
function schemasOf(searchPath: string, role: string): string[] {
  return identifiersIn(searchPath)
    .map(readName)
    .map((name) => (name === '$user' ? role : name));
}

/**
 * Resolves a migration's table names on a control connection. In the client's session, a query before LOCK TABLE would
 * take the transaction's snapshot too early.
 */
export async function resolveLocks(client: ControlClient, migration: Migration): Promise<ResolvedLocks> {
  const { locks, searchPath, role, backend } = migration;
  type Row = { relation: string; mode: StrongMode; is_named: boolean; holds_locks: boolean };
  const values = [JSON.stringify(locks), schemasOf(searchPath, role), role, backend];
  const { rows } = await client.ask<Row>({ name: 'pgmm_resolve_locks', text: RESOLVE, values });
  const lockOf = ({ relation, mode }: Row): RelationLock => [relation, mode];
  return {
    all: rows.map(lockOf),
    named: rows.filter((row) => row.is_named).map(lockOf),
    holdsLocks: rows.some((row) => row.holds_locks),
  };
}

/** Returns the transactions whose locks conflict with `locks`, except the proxy's own transactions. */
export async function findUsers(
  client: ControlClient,
  locks: readonly RelationLock[],
  sessionOf: (pid: number) => ConflictVictim | undefined,
): Promise<TableUser[]> {
  const values = [locks.map(([relation]) => relation), locks.map(([, mode]) => mode)];
  const { rows } = await client.ask<TableUser & { kind: ProcessKind }>({
    name: 'pgmm_table_users',
    text: USERS,
    values,
  });
  return rows.flatMap(({ kind, ...user }) => {
    const session = sessionOf(user.pid);
    const counts = session === undefined ? !['proxy', 'sequences', 'copy'].includes(kind) : session.isClient === true;
    return counts ? [user] : [];
  });
}
