import type { ControlClient } from './control-client.ts';

/** The state of a server's WAL archiving. */
export interface ArchiverState {
  /** The number of finished WAL files that are not archived yet. */
  readonly waiting: number;
  /** The file of the last attempt, if that has failed. */
  readonly failedFile: string | null;
  /** The seconds for which a file has been waiting while none was archived. */
  readonly stalledSeconds: number;
}

const STATE = `
SELECT r.waiting, CASE WHEN a.last_failed_time > coalesce(a.last_archived_time, '-infinity')
    THEN a.last_failed_wal END AS "failedFile",
  coalesce(extract(epoch FROM now() - greatest(r.since, a.last_archived_time)), 0)::int AS "stalledSeconds"
FROM pg_stat_archiver a, (
  SELECT count(*)::int, min(modification) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'
) r (waiting, since)
WHERE current_setting('archive_mode') <> 'off'`;

/** Returns undefined if `archive_mode` is off. */
export async function readArchiver(client: Pick<ControlClient, 'ask'>): Promise<ArchiverState | undefined> {
  return (await client.ask<ArchiverState>(STATE)).rows.at(0);
}
