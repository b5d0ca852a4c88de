import type { ControlClient } from '../../../postgres/control-client.ts';
import type { ContendedTable } from './hot-rows.ts';
import { waitsOf, type Wait } from './wait-graph.ts';

/** A replay's lock wait: the holder of the lock, and the backends that are queued ahead of the replay. */
export interface Blocked {
  /** The apply session that waits. */
  readonly pid: number;
  /** The backend or prepared transaction at the end of the wait chain. */
  readonly holder:
    { readonly type: 'backend'; readonly pid: number } | { readonly type: 'prepared'; readonly gid: string };
  /** The backends that wait for the same holder and are ahead of the replay in the lock queue. */
  readonly between: readonly number[];
  /** True if the replay waits for a table-level lock. */
  readonly isTableLock: boolean;
  /** The name of the table on which the replay waits, if it can be determined. */
  readonly table: string | undefined;
  /** The table whose row the replay waits for, if it could be read from the text of the running statement. */
  readonly wanted: ContendedTable | undefined;
}

/** Matches the start of a statement that replays rows, and captures the quoted table name. */
const REPLAYS_ROWS = String.raw`^(?:UPDATE|DELETE FROM|INSERT INTO|COPY) (?:ONLY )?((?:"[^"]*")+\.(?:"[^"]*")+) `;

const WAITS_FOR_LOCK = `a.wait_event_type = 'Lock' AND a.wait_event NOT IN ('extend', 'page', 'frozenid', 'spectoken')`;

/**
 * Returns the blockers of each backend in $1 that waits for a lock. PID 0 means a prepared transaction.
 *
 * - Momentary locks, such as the relation extension lock, are ignored, because they are released without intervention.
 * - pg_stat_get_activity() is the most expensive part, so it is evaluated last.
 * - If $2 is true, the backends are apply sessions, and the table of a row lock wait is taken from the statement's
 *   text. That avoids pg_locks, which scans the server's whole lock table.
 */
const BLOCKERS = `
SELECT b.pid, b.blockers, a.wait_event = 'relation' AS of_table, t.quoted,
  pg_catalog.to_regclass(t.quoted)::pg_catalog.text AS shown
FROM (
  SELECT pid, pg_catalog.pg_blocking_pids(pid) AS blockers FROM pg_catalog.unnest($1::pg_catalog.int4[]) pid OFFSET 0
) b, pg_catalog.pg_stat_get_activity(b.pid) a, LATERAL (
  SELECT CASE WHEN $2 AND a.wait_event IN ('transactionid', 'tuple')
    THEN pg_catalog.substring(a.query, '${REPLAYS_ROWS}') END OFFSET 0
) t (quoted)
WHERE pg_catalog.cardinality(b.blockers) > 0
  AND ${WAITS_FOR_LOCK}`;

const ALL_WAITS = `
SELECT w.pid, pg_catalog.pg_blocking_pids(w.pid) AS blockers
FROM (SELECT DISTINCT pid FROM pg_catalog.pg_locks WHERE NOT granted) w`;

/** Returns the backends in $1 for which another backend waits, except for a momentary lock. */
const AWAITED = `
SELECT DISTINCT b.pid FROM (
  SELECT a.pid FROM pg_catalog.pg_stat_get_activity(NULL) a WHERE ${WAITS_FOR_LOCK} OFFSET 0
) w, pg_catalog.unnest(pg_catalog.pg_blocking_pids(w.pid)) b (pid)
WHERE b.pid = ANY ($1::pg_catalog.int4[])`;

/**
 * Returns the gids of the prepared transactions that block the backends in $1. The locks of a prepared transaction have
 * no PID, so they are traced to its gid through its XID.
 */
const PREPARED_HOLDERS = `
WITH locks AS MATERIALIZED (SELECT * FROM pg_catalog.pg_locks WHERE pid IS NULL OR NOT granted)
SELECT DISTINCT w.pid, p.gid
FROM locks w
JOIN locks h ON h.granted AND h.locktype = w.locktype
  AND h.database IS NOT DISTINCT FROM w.database AND h.relation IS NOT DISTINCT FROM w.relation
  AND h.page IS NOT DISTINCT FROM w.page AND h.tuple IS NOT DISTINCT FROM w.tuple
  AND h.virtualxid IS NOT DISTINCT FROM w.virtualxid AND h.transactionid IS NOT DISTINCT FROM w.transactionid
  AND h.classid IS NOT DISTINCT FROM w.classid AND h.objid IS NOT DISTINCT FROM w.objid
  AND h.objsubid IS NOT DISTINCT FROM w.objsubid
JOIN locks x ON x.virtualtransaction = h.virtualtransaction AND x.locktype = 'transactionid' AND x.granted
JOIN pg_catalog.pg_prepared_xacts p ON p.transaction = x.transactionid
WHERE w.pid = ANY ($1::pg_catalog.int4[]) AND NOT w.granted`;

/**
 * Infers from pg_locks the table on which a backend waits. Used if the statement's text does not show the table.
 *
 * - A backend that waits for a row has a tuple lock on the table.
 * - A backend that waits for the table has a lock that is not granted.
 * - A backend that waits for a unique key has the table's indexes open for writing.
 */
const TABLES = `
SELECT DISTINCT ON (pid) pid, coalesce(i.indrelid, relation)::pg_catalog.regclass::pg_catalog.text AS "table"
FROM pg_catalog.pg_locks LEFT JOIN pg_catalog.pg_index i ON i.indexrelid = relation
WHERE pid = ANY ($1::pg_catalog.int4[]) AND locktype IN ('tuple', 'relation')
ORDER BY pid, locktype = 'tuple' DESC, granted, mode = 'RowExclusiveLock' DESC, i.indrelid IS NULL, relation < 16384`;

/**
 * Finds the blockers of these apply sessions. If no session waits, this costs one short query. Otherwise it costs one
 * query for each link of the longest wait chain, and another if a chain ends at a prepared transaction. Each backend is
 * looked up only once, however many others wait for it.
 */
export async function findBlockers(client: ControlClient, pids: readonly number[]): Promise<Blocked[]> {
  const { blockers, wanted, tableLockWaiters } = await readWaits(client, pids);
  const waits = pids.flatMap((pid) => waitsOf(pid, blockers));
  if (waits.length === 0) return [];
  const prepared = await readPreparedHolders(
    client,
    waits.flatMap(({ end }) => (end.type === 'prepared' ? [end.waiter] : [])),
  );
  const withoutTable = [...new Set(waits.map(({ root }) => root))].filter((root) => !wanted.has(root));
  const tables = await readTables(client, withoutTable);
  return waits.flatMap((wait) =>
    describe(wait, prepared, wanted.get(wait.root), tables.get(wait.root), tableLockWaiters.has(wait.root)),
  );
}

/** Returns pg_blocking_pids() for every backend that waits for a lock. PID 0 means a prepared transaction. */
export async function readAllWaits(client: ControlClient): Promise<Map<number, readonly number[]>> {
  const { rows } = await client.ask<{ pid: number; blockers: number[] }>({ name: 'pgmm_waits', text: ALL_WAITS });
  return new Map(rows.map(({ pid, blockers }) => [pid, blockers]));
}

export async function readAwaited(client: ControlClient, pids: readonly number[]): Promise<number[]> {
  const { rows } = await client.ask<{ pid: number }>({ name: 'pgmm_awaited', text: AWAITED, values: [pids] });
  return rows.map(({ pid }) => pid);
}

/** Removes the prefix `public.` from a table name for errors and metrics, as PostgreSQL does by default. */
const withoutPublic = (table: string): string => table.replace(/^public\./, '');

interface Waits {
  readonly blockers: Map<number, readonly number[]>;
  /** The table on which each apply session waits, if its statement's text names the table. */
  readonly wanted: Map<number, ContendedTable>;
  /** The backends that wait for a table lock. */
  readonly tableLockWaiters: Set<number>;
}

async function readWaits(client: ControlClient, roots: readonly number[]): Promise<Waits> {
  const { blockers, wanted, tableLockWaiters }: Waits = {
    blockers: new Map(),
    wanted: new Map(),
    tableLockWaiters: new Set(),
  };
  const asked = new Set<number>([0]);
  let next = roots;
  while (next.length > 0) {
    for (const pid of next) asked.add(pid);
    const { rows } = await client.ask<{
      pid: number;
      blockers: number[];
      of_table: boolean;
      quoted: string;
      shown: string | null;
    }>({
      name: 'pgmm_blockers',
      text: BLOCKERS,
      values: [next, next === roots],
    });
    for (const row of rows) {
      blockers.set(row.pid, [...new Set(row.blockers)]);
      if (row.of_table) tableLockWaiters.add(row.pid);
      if (row.shown !== null) wanted.set(row.pid, { quoted: row.quoted, shown: withoutPublic(row.shown) });
    }
    next = [...new Set(rows.flatMap((row) => row.blockers))].filter((pid) => !asked.has(pid));
  }
  return { blockers, wanted, tableLockWaiters };
}

async function readPreparedHolders(client: ControlClient, waiters: readonly number[]): Promise<Map<number, string[]>> {
  const holders = new Map<number, string[]>();
  if (waiters.length === 0) return holders;
  const { rows } = await client.ask<{ pid: number; gid: string }>({
    name: 'pgmm_holders',
    text: PREPARED_HOLDERS,
    values: [[...new Set(waiters)]],
  });
  for (const { pid, gid } of rows) holders.getOrInsert(pid, []).push(gid);
  return holders;
}

async function readTables(client: ControlClient, pids: readonly number[]): Promise<Map<number, string>> {
  if (pids.length === 0) return new Map();
  const { rows } = await client.ask<{ pid: number; table: string }>({
    name: 'pgmm_tables',
    text: TABLES,
    values: [pids],
  });
  return new Map(rows.map(({ pid, table }) => [pid, withoutPublic(table)]));
}

function describe(
  { root, end, between }: Wait,
  prepared: ReadonlyMap<number, readonly string[]>,
  wanted: ContendedTable | undefined,
  table: string | undefined,
  isTableLock: boolean,
): Blocked[] {
  const common = { pid: root, between, isTableLock, table: wanted?.shown ?? table, wanted };
  if (end.type === 'backend') return [{ ...common, holder: end }];
  return (prepared.get(end.waiter) ?? []).map((gid) => ({ ...common, holder: { type: 'prepared', gid } }));
}
