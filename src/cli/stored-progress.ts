import { CommitProgress } from '../commit/core/commit-progress.ts';
import { firstDatabase } from '../config/databases.ts';
import type { Config } from '../config/schema.ts';
import { inDatabase } from '../proxy/operations/own-connection.ts';
import { positionsByLanes, toIndex } from '../replication/commit/commit-origins.ts';
import { readUncommittedOrigins } from '../replication/commit/lent-origins.ts';

interface Origin {
  readonly name: string;
  readonly position: string;
  /** Null if the database was dropped, or accepts no connections. */
  readonly database: string | null;
}

/**
 * Lists the committers' replication origins, each with its position and database. A `datconnlimit` of -2 marks a
 * database that is unusable after an interrupted DROP DATABASE.
 */
const ORIGINS = `
SELECT o.roname AS name, d.datname AS database,
  coalesce(pg_catalog.pg_replication_origin_progress(o.roname, true), '0/0') AS position
FROM pg_catalog.pg_replication_origin o LEFT JOIN pg_catalog.pg_database d
  ON d.oid::pg_catalog.text = pg_catalog.split_part(o.roname, '_', 3) AND d.datallowconn AND d.datconnlimit <> -2
WHERE pg_catalog.starts_with(o.roname, 'pgmm_commit_')`;

/**
 * Reads which log entries this node's PostgreSQL has committed, from the positions of its replication origins.
 *
 * From PostgreSQL 16 on, even an aborted transaction advances its replication origin. For such an origin, this function
 * returns the position from before the abort. It does not write that position back to the server, which
 * `settleLentOrigins` does. So it is safe in a dry run, and when the proxy is running.
 */
export async function readStoredProgress(config: Config): Promise<CommitProgress> {
  const { rows } = await inDatabase(config, firstDatabase(config), (client) => client.ask<Origin>(ORIGINS));
  const positions = new Map(rows.map(({ name, position }) => [name, toIndex(position)]));
  for (const database of new Set(rows.flatMap((row) => row.database ?? []))) {
    for (const { origin, before, place } of await inDatabase(config, database, readUncommittedOrigins))
      if (positions.get(origin) === toIndex(place)) positions.set(origin, toIndex(before));
  }
  return new CommitProgress([...positionsByLanes([...positions]).values()]);
}
