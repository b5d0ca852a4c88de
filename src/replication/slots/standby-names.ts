import { PgError } from '../../runtime/errors.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { APPLICATION_NAME } from '../commit/origins.ts';

/**
 * Whether this value of synchronous_standby_names matches the proxy's own replication connections. That would deadlock:
 * PostgreSQL would wait for the decoder to confirm a transaction, and the decoder confirms it only after the cluster
 * has finished it.
 */
export function matchesOwnWalsenders(names: string): boolean {
  const found = names.match(/"(?:[^"]|"")*"|[^\s,()"]+/g) ?? [];
  return found
    .map((name) => name.replaceAll('"', '').toLowerCase())
    .some((name) => name === '*' || name === APPLICATION_NAME || name.startsWith(`${APPLICATION_NAME} `));
}

export const waitsForItself = (names: string): string =>
  `synchronous_standby_names = '${names}' matches the proxy's own replication connection, so writes would wait forever`;

export const NAME_STANDBYS =
  "ALTER SYSTEM SET synchronous_standby_names = '';  SELECT pg_reload_conf();  or name each standby instead of *.";

/**
 * Rejects if synchronous_standby_names matches the proxy's own replication connections. The check must not write,
 * because a write would hang under that setting.
 */
export async function refuseOwnStandby(client: Pick<ControlClient, 'ask'>): Promise<void> {
  const { rows } = await client.ask<{ names: string }>(
    `SELECT pg_catalog.current_setting('synchronous_standby_names') AS names`,
  );
  const [{ names }] = rows;
  if (matchesOwnWalsenders(names)) throw new PgError('55000', `${waitsForItself(names)}: ${NAME_STANDBYS}`);
}
