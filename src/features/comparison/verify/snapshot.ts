import type pg from 'pg';
import { HAS_OWN_SCHEMA } from '../../../catalog/own-schema.ts';
import { CommitProgress } from '../../../commit/core/commit-progress.ts';
import { positionsByLanes, toIndex } from '../../../replication/commit/commit-origins.ts';
import type { PausePoint } from '../../../replication/commit/commit-pauses.ts';
import type { LocalReplica } from '../../../replication/local-replica.ts';

/** An open REPEATABLE READ transaction on this node. */
export interface LocalSnapshot {
  readonly client: pg.Client;
  /** A second connection, outside a transaction, which sees the catalogs as they are now. */
  readonly second: pg.Client;
  /** The SQL that opens a writable transaction with the same snapshot. */
  readonly beginCopy: string;
}

/** The log entries that a node has committed in any database, according to its replication origins. */
export type Committed = Pick<CommitProgress, 'contiguous' | 'highest'>;

export interface SnapshotPosition extends Committed {
  /** The identifier with which another session on that server can import the snapshot. */
  readonly id: string;
  /** Why the proxy could not pause commits for the snapshot. A concurrent commit may then be counted but invisible. */
  readonly problem?: string;
  /** Whether the node offers the operation `compareExactly`. A proxy before SINCE_0_11 omits this. */
  readonly hasExactText?: boolean;
}

export type Pauses = Pick<LocalReplica, 'pauseCommitsAt'>;

/** The error code of an operation that can succeed with a new connection and snapshot. */
export const INTERRUPTED = 'interrupted';

/** The number of list items in one reply. It bounds the proxy's memory, and how long its event loop is busy. */
export const PAGE_SIZE = 1000;

/** The milliseconds after which commits resume even if the snapshot is not taken yet. */
const PAUSE_LIMIT = 1000;

/**
 * These settings make the text form of values independent of the configuration of the server and the role. Constraint
 * exclusion is off because it would call users' functions in CHECK constraints and partition keys. Without parallel
 * workers, a scan takes only one processor from the applications.
 */
const SETTINGS = `
SET LOCAL TimeZone = 'UTC'; SET LOCAL DateStyle = 'ISO, YMD';
SET LOCAL IntervalStyle = 'postgres'; SET LOCAL extra_float_digits = 1; SET LOCAL bytea_output = 'hex';
SET LOCAL lc_monetary = 'C'; SET LOCAL xmlbinary = 'base64'; SET LOCAL row_security = off;
SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = '30s'; SET LOCAL quote_all_identifiers = off;
SET LOCAL constraint_exclusion = off; SET LOCAL cursor_tuple_fraction = 1;
SET LOCAL max_parallel_workers_per_gather = 0`;

const COMMITTED = `
SELECT external_id AS name, remote_lsn::text AS lsn FROM pg_catalog.pg_replication_origin_status
WHERE external_id LIKE 'pgmm\\_commit\\_%'`;

const EXPORT = `
SELECT pg_export_snapshot() AS id, ${HAS_OWN_SCHEMA} AND EXISTS (
  SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_roles r ON r.oid = p.proowner
  WHERE n.nspname = 'multimaster' AND p.proname = 'exact_text' AND r.rolsuper) AS "hasExactText"`;

export async function readCommitted(client: pg.Client): Promise<Committed> {
  const { rows } = await client.query<{ name: string; lsn: string }>(COMMITTED);
  const positions = positionsByLanes(rows.map((row) => [row.name, toIndex(row.lsn)]));
  const { contiguous, highest } = new CommitProgress([...positions.values()]);
  return { contiguous, highest };
}

/** Begins a transaction on `client` and takes its snapshot: at `point` inside a proxy, and otherwise at once. */
export async function takeSnapshot(
  client: pg.Client,
  point: PausePoint,
  pauses: Pauses | undefined,
): Promise<{ readonly position: SnapshotPosition; readonly beginCopy: string }> {
  await client.query(`BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; ${SETTINGS}`);
  // The first query takes the snapshot.
  const position = await (pauses === undefined ? readCommitted(client) : readWhilePaused(client, point, pauses));
  const [{ id, hasExactText }] = (await client.query<{ id: string; hasExactText: boolean }>(EXPORT)).rows;
  const beginCopy = `BEGIN ISOLATION LEVEL REPEATABLE READ READ WRITE; SET TRANSACTION SNAPSHOT '${id}'; ${SETTINGS}`;
  return { position: { ...position, id, hasExactText }, beginCopy };
}

/** Commits wait for this one local query, and never for another node or for the command. */
async function readWhilePaused(
  client: pg.Client,
  point: PausePoint,
  pauses: Pauses,
): Promise<Omit<SnapshotPosition, 'id'>> {
  let reading: Promise<Committed> | undefined;
  const read = (): Promise<Committed> => (reading ??= readCommitted(client));
  try {
    return await pauses.pauseCommitsAt(point, PAUSE_LIMIT, async (index) => {
      const { contiguous, highest } = await read();
      // The origins of parallel committers cannot show that no entry is missing, but the proxy's index can.
      return { contiguous: highest <= index ? highest : contiguous, highest };
    });
  } catch (error) {
    return { ...(await read()), problem: (error as Error).message };
  }
}

/** Yields the result of a query in pages, and then releases the query's locks. Needs an open transaction. */
export async function* pagesOf<Row extends pg.QueryResultRow>(client: pg.Client, query: string): AsyncGenerator<Row[]> {
  await client.query(`SAVEPOINT pages; DECLARE pages NO SCROLL CURSOR FOR ${query}`);
  for (let isLast = false; !isLast;) {
    const { rows } = await client.query<Row>(`FETCH ${PAGE_SIZE} pages`);
    isLast = rows.length < PAGE_SIZE;
    if (isLast) await client.query('ROLLBACK TO pages; RELEASE pages');
    if (rows.length > 0) yield rows;
  }
}
