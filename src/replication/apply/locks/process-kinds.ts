import type { ControlClient } from '../../../postgres/control-client.ts';
import type { ConflictVictim } from '../../../ports/conflicts.ts';
import { APPLICATION_NAME } from '../../commit/origins.ts';

/**
 * The kind of a PostgreSQL process that serves no client of this proxy:
 *
 * - 'sequences': the proxy's connection that allocates sequence values.
 * - 'proxy': another of the proxy's own connections.
 * - 'verify': a connection of `pgmm verify`.
 * - 'copy': a session that reads the data for a logical copy.
 * - 'repair': the session in which `pgmm repair` writes.
 * - 'direct': a session that bypasses the proxy.
 * - 'server': a server process, such as autovacuum or a walsender.
 */
export type ProcessKind = 'sequences' | 'proxy' | 'verify' | 'copy' | 'repair' | 'direct' | 'server';

/**
 * The application_name of the sessions that read a logical copy. A replay terminates them instead of waiting for their
 * locks, and the copy restarts.
 */
export const COPY_READER = 'pgmm_copy';

/** The application_name of the session in which `pgmm repair` writes. */
export const REPAIR_WRITER = `${APPLICATION_NAME} repair writer`;

/** The application_name of the sessions that allocate sequence values. */
export const SEQUENCE_WRITER = `${APPLICATION_NAME} sequences`;

/** Whether a backend works for the proxy or for PostgreSQL itself, and not for a client or a command. */
export function isBackground(session: ConflictVictim | undefined, kind: ProcessKind | undefined): boolean {
  if (session !== undefined) return session.isClient !== true;
  return kind === 'server' || kind === 'proxy' || kind === 'sequences';
}

/** An SQL expression for the ProcessKind of the pg_stat_activity row with alias `a`. */
export const PROCESS_KIND = `CASE
  WHEN a.application_name = '${APPLICATION_NAME} verify' THEN 'verify'
  WHEN a.application_name = '${COPY_READER}' THEN 'copy'
  WHEN a.application_name = '${REPAIR_WRITER}' THEN 'repair'
  WHEN a.application_name = '${SEQUENCE_WRITER}' THEN 'sequences'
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
