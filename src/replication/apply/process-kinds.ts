import type { ControlClient } from '../../postgres/control-client.ts';
import { APPLICATION_NAME } from '../commit/origins.ts';

/**
 * What a process is, unless it serves a session of this proxy: one of the proxy's own connections, `pgmm verify`, the
 * reader of a logical copy, a direct session, or a process of the server, such as autovacuum or a walsender.
 */
export type ProcessKind = 'proxy' | 'verify' | 'copy' | 'direct' | 'server';

/** The sessions that read a logical copy. A replay terminates them instead of waiting, and the copy begins again. */
export const COPY_READER = 'pgmm_copy';

/** The ProcessKind of row `a` of pg_stat_activity. */
export const PROCESS_KIND = `CASE
  WHEN a.application_name = '${APPLICATION_NAME} verify' THEN 'verify'
  WHEN a.application_name = '${COPY_READER}' THEN 'copy'
  WHEN a.application_name LIKE '${APPLICATION_NAME} %' THEN 'proxy'
  WHEN a.backend_type = 'client backend' THEN 'direct' ELSE 'server' END`;

const KINDS = `
SELECT a.pid, ${PROCESS_KIND} AS kind FROM pg_catalog.pg_stat_get_activity(NULL) a WHERE a.pid = ANY ($1)`;

export async function readProcessKinds(
  client: ControlClient,
  pids: readonly number[],
): Promise<Map<number, ProcessKind>> {
  if (pids.length === 0) return new Map();
  const { rows } = await client.ask<{ pid: number; kind: ProcessKind }>({
    name: 'pgmm_process_kinds',
    text: KINDS,
    values: [pids],
  });
  return new Map(rows.map(({ pid, kind }) => [pid, kind]));
}
