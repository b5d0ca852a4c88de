import { readArchiver, type ArchiverState } from './archiver.ts';
import type { ControlClient } from './control-client.ts';

export interface ServerUsage {
  /** The number of client connections, and the number from which an ordinary role is refused. */
  readonly used: number;
  readonly limit: number;
  readonly directory: string;
  readonly archiver?: ArchiverState | undefined;
}

/** PostgreSQL 15 has no reserved_connections. */
const USAGE = `
SELECT count(*)::int AS used, current_setting('data_directory') AS directory,
  current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
    - coalesce(current_setting('reserved_connections', true)::int, 0) AS "limit"
FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'`;

export async function readUsage(client: Pick<ControlClient, 'ask'>): Promise<ServerUsage> {
  return { ...(await client.ask<ServerUsage>(USAGE)).rows[0], archiver: await readArchiver(client) };
}
