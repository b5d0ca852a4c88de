import { setTimeout as sleep } from 'node:timers/promises';
import type { ControlClient } from '../../postgres/control-client.ts';
import { errorCode } from '../../postgres/errors.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { ServerConnection } from '../../postgres/connection.ts';

/**
 * The application_name prefix of the proxy's own connections. Only backends with this prefix are terminated as
 * leftovers of an earlier proxy process.
 */
export const APPLICATION_NAME = 'pgmm';

const OBJECT_IN_USE = '55006';
const UNIQUE_VIOLATION = '23505';
const ATTEMPTS = 50;
const PAUSE = 100;

/** Sets the replication origin's position ($1) and timestamp ($2, in Unix seconds) for the session's next commits. */
export const SET_POSITION =
  'pg_catalog.pg_replication_origin_xact_setup($1::pg_catalog.pg_lsn, pg_catalog.to_timestamp($2::pg_catalog.float8))';

const APPLY_PREFIX = 'pgmm_apply_';

/** Returns the name prefix of the apply sessions' replication origins in the database with this OID. */
export const applyOrigins = (oid: string): string => `${APPLY_PREFIX}${oid}_`;
export const isApplyOrigin = (name: string): boolean => name.startsWith(APPLY_PREFIX);

/**
 * Terminates the backend that an "object in use" error names, if it is one of the proxy's connections. Such a backend
 * is left from an earlier run, and still holds a replication origin or slot.
 */
async function terminateLeftover(control: ControlClient, error: Error): Promise<void> {
  const pid = /PID (\d+)/.exec(error.message)?.[1];
  if (pid === undefined) return;
  await control.ask(
    `SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity
     WHERE pid = $1::pg_catalog.int4 AND application_name LIKE '${APPLICATION_NAME}%'`,
    [pid],
  );
}

/** The application_name values of the proxy's connections that prepare, commit or roll back transactions. */
const WRITERS = ['apply', 'committer', 'rollback'].map((purpose) => `${APPLICATION_NAME} ${purpose}`);

/**
 * Terminates the leftover backends of the proxy that could still write in this database, and waits until they have
 * exited. A backend in a lock wait does not notice that the proxy has disconnected, and could later prepare a
 * transaction that the proxy no longer tracks. Call this before opening new connections.
 */
export async function terminateWriters(control: ControlClient): Promise<void> {
  for (let left = ATTEMPTS; ; left--) {
    const { rowCount } = await control.ask(
      `SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity
       WHERE datname = pg_catalog.current_database() AND application_name = ANY ($1)`,
      [WRITERS],
    );
    if (rowCount === 0) return;
    if (left === 0) throw new Error('could not terminate the sessions of an earlier run of the proxy');
    await sleep(PAUSE);
  }
}

/**
 * Retries `attempt` while it fails with "object in use", and terminates the leftover backend that holds the object.
 * Rejects with the last error after five seconds.
 */
export async function takeOver<T>(control: ControlClient, attempt: () => Promise<T>): Promise<T> {
  for (let left = ATTEMPTS; ; left--) {
    try {
      return await attempt();
    } catch (error) {
      if (errorCode(error) !== OBJECT_IN_USE || left === 0) throw error;
      await terminateLeftover(control, error as Error);
      await sleep(PAUSE);
    }
  }
}

/** Creates the replication origin if it is missing, and sets it up for this session. */
export async function holdOrigin(connection: ServerConnection, control: ControlClient, origin: string): Promise<void> {
  const name = literal(origin);
  try {
    await connection.query(
      `SELECT pg_catalog.pg_replication_origin_create(${name})
       WHERE pg_catalog.pg_replication_origin_oid(${name}) IS NULL`,
    );
  } catch (error) {
    // Another session may have created the origin concurrently.
    if (errorCode(error) !== UNIQUE_VIOLATION) throw error;
  }
  await takeOver(control, () => connection.query(`SELECT pg_catalog.pg_replication_origin_session_setup(${name})`));
}
