import type { ControlClient } from '../../postgres/control-client.ts';
import { errorCode } from '../../postgres/errors.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { ServerConnection } from '../../postgres/connection.ts';

/** Every connection of this program's own says so in its application_name; nobody else's backend is ever ended. */
export const APPLICATION_NAME = 'pgmm';

const OBJECT_IN_USE = '55006';
const UNIQUE_VIOLATION = '23505';
const ATTEMPTS = 50;
const PAUSE = 100;

/** What the session commits from here on has this position of its origin, and this time: seconds. */
export const SET_POSITION =
  'pg_catalog.pg_replication_origin_xact_setup($1::pg_catalog.pg_lsn, pg_catalog.to_timestamp($2::pg_catalog.float8))';

const APPLY_PREFIX = 'pgmm_apply_';

/** The origins of the apply sessions of the database with this oid begin so. */
export const applyOrigins = (oid: string): string => `${APPLY_PREFIX}${oid}_`;
export const isApplyOrigin = (name: string): boolean => name.startsWith(APPLY_PREFIX);

/**
 * Ends a backend that an earlier run of this program left behind, which still holds an origin or a slot. Only if it is
 * this program's: the error names the process.
 */
async function endLeftover(control: ControlClient, error: Error): Promise<void> {
  const pid = /PID (\d+)/.exec(error.message)?.[1];
  if (pid === undefined) return;
  await control.ask(
    `SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity
     WHERE pid = $1::pg_catalog.int4 AND application_name LIKE '${APPLICATION_NAME}%'`,
    [pid],
  );
}

/** Connections that prepare, commit and roll back others' transactions, by their application_name. */
const WRITERS = ['apply', 'committer', 'rollback'].map((purpose) => `${APPLICATION_NAME} ${purpose}`);

/**
 * Ends what earlier connections to this database still do, and waits for it: a backend that waits for a lock does not
 * notice that its client is gone, and would prepare a transaction when nobody knows of it any more. To be called before
 * there are new ones.
 */
export async function endWriters(control: ControlClient): Promise<void> {
  for (let left = ATTEMPTS; ; left--) {
    const { rowCount } = await control.ask(
      `SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity
       WHERE datname = pg_catalog.current_database() AND application_name = ANY ($1)`,
      [WRITERS],
    );
    if (rowCount === 0) return;
    if (left === 0) throw new Error('could not terminate the sessions of an earlier run of the proxy');
    await new Promise((resolve) => setTimeout(resolve, PAUSE));
  }
}

/** Tries until nothing of an earlier run stands in the way any more. Rejects with the last error after five seconds. */
export async function takeOver<T>(control: ControlClient, attempt: () => Promise<T>): Promise<T> {
  for (let left = ATTEMPTS; ; left--) {
    try {
      return await attempt();
    } catch (error) {
      if (errorCode(error) !== OBJECT_IN_USE || left === 0) throw error;
      await endLeftover(control, error as Error);
      await new Promise((resolve) => setTimeout(resolve, PAUSE));
    }
  }
}

/** Creates the origin if it's missing and makes it this session's. */
export async function holdOrigin(connection: ServerConnection, control: ControlClient, origin: string): Promise<void> {
  const name = literal(origin);
  try {
    await connection.query(
      `SELECT pg_catalog.pg_replication_origin_create(${name}) WHERE pg_catalog.pg_replication_origin_oid(${name}) IS NULL`,
    );
  } catch (error) {
    // Another session may have created it meanwhile.
    if (errorCode(error) !== UNIQUE_VIOLATION) throw error;
  }
  await takeOver(control, () => connection.query(`SELECT pg_catalog.pg_replication_origin_session_setup(${name})`));
}
