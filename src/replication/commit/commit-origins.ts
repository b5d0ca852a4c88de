import { fullXid } from '../../catalog/sql/fragments.ts';
import type { LanePositions } from '../../commit/core/commit-progress.ts';
import { formatLsn, logIndex, lsn, parseLsn, type LogIndex } from '../../runtime/ids.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { takeOver } from './origins.ts';

const PREFIX = 'pgmm_commit_';

/**
 * Returns the name of the replication origin for one lane (parallel committer) of the database with this OID. The
 * commit order "strict" has a single lane.
 */
export function commitOrigin(oid: string, lane: number, lanes: number): string {
  return `${PREFIX}${oid}_${lane}${lanes === 1 ? '' : `of${lanes}`}`;
}

/** The inverse of `commitOrigin`. Returns undefined for a replication origin that does not belong to a committer. */
export function parseCommitOrigin(name: string): { readonly lane: number; readonly lanes: number } | undefined {
  const found = /^pgmm_commit_\d+_(?<lane>\d+)(?:of(?<lanes>\d+))?$/.exec(name)?.groups;
  return found === undefined ? undefined : { lane: Number(found['lane']), lanes: Number(found['lanes'] ?? 1) };
}

/**
 * Groups the positions of replication origins by the number of parallel committers (lanes) that they were created for.
 * Each array is indexed by lane, and has 0 where a lane's origin is missing.
 */
export function positionsByLanes(
  origins: readonly (readonly [name: string, position: LogIndex])[],
): Map<number, LogIndex[]> {
  const sets = new Map<number, LogIndex[]>();
  for (const [name, position] of origins) {
    const { lane, lanes } = parseCommitOrigin(name) ?? {};
    if (lane === undefined || lanes === undefined) continue;
    const positions = sets.get(lanes) ?? Array.from({ length: lanes }, () => logIndex(0));
    positions[lane] = Math.max(position, positions[lane]) as LogIndex;
    sets.set(lanes, positions);
  }
  return sets;
}

/** Reads the positions of the committers' replication origins, for the database `oid` or else for all databases. */
export async function readCommitPositions(
  control: ControlClient,
  oid?: string,
): Promise<ReadonlyMap<number, LanePositions>> {
  const { rows } = await control.ask<{ name: string; position: string | null }>(
    `SELECT roname AS name, pg_catalog.pg_replication_origin_progress(roname, true)::pg_catalog.text AS position
     FROM pg_catalog.pg_replication_origin WHERE pg_catalog.starts_with(roname, $1)`,
    [oid === undefined ? PREFIX : `${PREFIX}${oid}_`],
  );
  return positionsByLanes(rows.map(({ name, position }) => [name, toIndex(position ?? '0/0')]));
}

/** Converts the position of a replication origin, formatted as an LSN, to the log index that it encodes. */
export const toIndex = (position: string): LogIndex => logIndex(Number(parseLsn(position)));

/**
 * Returns the highest position of each lane (parallel committer) over all databases. A lane commits entries of every
 * database, and has a replication origin in each.
 */
export function highestPositions(databases: readonly ReadonlyMap<number, LanePositions>[]): LanePositions[] {
  const sets = new Map<number, LogIndex[]>();
  for (const [lanes, positions] of databases.flatMap((one) => [...one])) {
    const before = sets.get(lanes) ?? [];
    sets.set(
      lanes,
      positions.map((position, lane) => Math.max(position, before[lane] ?? 0) as LogIndex),
    );
  }
  return [...sets.values()];
}

/**
 * Creates any missing replication origins for `lanes` parallel committers, and returns whether they can be used yet.
 *
 * A transaction is decoded with the catalog as of its start. If it commits under a replication origin that did not
 * exist then, the history slot yields it without its log index. So the origins cannot be used while any transaction
 * from before their creation is running or prepared. In that case the next start checks again.
 */
export async function prepareLanes(control: ControlClient, oid: string, lanes: number): Promise<boolean> {
  const marker = (what: string) => `pgmm_lanes_${oid}_${lanes}${what}`;
  await create(
    control,
    Array.from({ length: lanes }, (_, lane) => commitOrigin(oid, lane, lanes)),
  );
  // The marker is a dummy replication origin, created in a later transaction than the committers' origins. Any
  // transaction whose XID is above the marker's xmin therefore began after those origins existed.
  await create(control, [marker('')]);
  const { rows } = await control.ask<{ isOver: boolean; isOlder: boolean }>(
    `SELECT EXISTS (SELECT FROM pg_catalog.pg_replication_origin WHERE roname = $2) AS "isOver",
       ${fullXid('m.xmin', 'pg_catalog.pg_snapshot_xmin(s)::text::bigint')}
         >= pg_catalog.pg_snapshot_xmax(s)::text::bigint AS "isOlder"
     FROM pg_catalog.pg_replication_origin m, pg_catalog.pg_current_snapshot() s WHERE m.roname = $1`,
    [marker(''), marker('_used')],
  );
  const [{ isOver, isOlder }] = rows;
  if (!isOver && !isOlder) return false;
  // Create a second marker to record that the check has passed. Later starts rely on that marker, because the XID
  // comparison above becomes invalid after wraparound.
  await create(control, [marker('_used')]);
  return true;
}

/**
 * Whether PostgreSQL can track enough replication origins for `lanes` committers in each database. PostgreSQL tracks a
 * used origin until it is dropped, so origins left from a different number of committers also count toward the limit.
 */
export async function hasRoomForLanes(control: ControlClient, lanes: number, databases: number): Promise<boolean> {
  const { rows } = await control.ask<{ name: string | null; most: number }>(
    `SELECT o.external_id AS name, s.setting::pg_catalog.int4 AS most
     FROM (SELECT setting FROM pg_catalog.pg_settings
       WHERE name IN ('max_active_replication_origins', 'max_replication_slots')
       ORDER BY name LIMIT 1) s
     LEFT JOIN pg_catalog.pg_replication_origin_status o ON true`,
  );
  const taken = rows.filter(({ name }) => name !== null);
  const existing = taken.filter(({ name }) => parseCommitOrigin(name!)?.lanes === lanes).length;
  // Even with several lanes, `persistCommitted` uses the single-lane replication origin. Leave room for that origin,
  // unless PostgreSQL already tracks it.
  const extra = taken.some(({ name }) => parseCommitOrigin(name!)?.lanes === 1) ? 0 : 1;
  return rows[0].most - taken.length >= lanes * databases - existing + extra;
}

/**
 * Whether the replication origin `name` is still needed when the node runs the given number of committers. Also works
 * for the dummy origins that `prepareLanes` creates as markers.
 */
export function isInUse(name: string, committers: number): boolean {
  const lanes = parseCommitOrigin(name)?.lanes ?? /^pgmm_lanes_\d+_(\d+)/.exec(name)?.[1];
  return lanes === undefined || Number(lanes) === 1 || Number(lanes) === committers;
}

async function create(control: ControlClient, origins: readonly string[]): Promise<void> {
  await control.ask(
    `SELECT pg_catalog.pg_replication_origin_create(name) FROM pg_catalog.unnest($1::pg_catalog.text[]) name
     WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_replication_origin WHERE roname = name)`,
    [origins],
  );
}

/**
 * Durably records that all entries up to `index` are committed. The replication origins of parallel committers may not
 * show that, because an idle committer's position does not advance. So the index is stored in the origin meant for a
 * single committer (`commit.order: strict`), which is otherwise unused in parallel mode.
 */
export async function persistCommitted(control: ControlClient, oid: string, index: LogIndex): Promise<void> {
  const origin = commitOrigin(oid, 0, 1);
  await create(control, [origin]);
  // Assign a transaction ID, so that the commit flushes the WAL.
  const advance = `SELECT pg_catalog.set_config('synchronous_commit', 'on', true), pg_catalog.pg_current_xact_id(),
    pg_catalog.pg_replication_origin_advance($1, $2::pg_catalog.pg_lsn)`;
  await takeOver(control, () => control.ask(advance, [origin, formatLsn(lsn(BigInt(index)))]));
}
