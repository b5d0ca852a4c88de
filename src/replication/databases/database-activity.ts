import type { ControlClient } from '../../postgres/control-client.ts';

const HAS_WRITERS = `SELECT FROM pg_catalog.pg_stat_activity
  WHERE datname = pg_catalog.current_database() AND backend_xid IS NOT NULL LIMIT 1`;

const CHANGED_ROWS = `SELECT CASE WHEN pg_catalog.current_setting('track_counts') = 'on' THEN
  pg_catalog.pg_stat_get_db_tuples_inserted($1) + pg_catalog.pg_stat_get_db_tuples_updated($1)
    + pg_catalog.pg_stat_get_db_tuples_deleted($1) END AS changed`;

/** Whether some transaction is writing to the database that `control` is connected to. */
export async function hasWriters(control: ControlClient): Promise<boolean> {
  return (await control.ask(HAS_WRITERS)).rowCount !== 0;
}

/**
 * Returns the number of changed rows in the database's cumulative statistics, which lag a few seconds behind commits.
 * Returns null if track_counts is off.
 */
export async function countChangedRows(control: ControlClient, oid: string): Promise<string | null> {
  return (await control.ask<{ changed: string | null }>(CHANGED_ROWS, [oid])).rows[0].changed;
}
