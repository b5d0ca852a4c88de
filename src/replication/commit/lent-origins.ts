import { hasOwnTable } from '../../catalog/own-schema.ts';
import { formatLsn, type Lsn } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { takeOver } from './origins.ts';

/**
 * Releases the committer's replication origin, so that the unprepared transaction `xid` can commit under it. Returns a
 * token that the transaction's session must present to acquire the origin.
 */
export async function lendOrigin(
  committer: ServerConnection,
  origin: string,
  xid: bigint,
  place: Lsn,
): Promise<string> {
  const [[seal]] = await committer.query(
    `SELECT multimaster.lend_origin(${literal(origin)}, '${xid}', '${formatLsn(place)}')`,
  );
  return seal ?? '';
}

/** Reacquires a lent replication origin, after the borrowing session has committed and released it. */
export async function reclaimOrigin(committer: ServerConnection, origin: string): Promise<void> {
  await committer.query(
    `BEGIN; SET LOCAL synchronous_commit = off;
     DELETE FROM multimaster.lent_origin WHERE origin = ${literal(origin)}; COMMIT;
     SELECT pg_catalog.pg_replication_origin_session_setup(${literal(origin)})`,
  );
}

/**
 * A replication origin that was lent to a client's session to commit an unprepared transaction. That commit advances
 * its position from `before` to `place`.
 */
export interface LentOrigin {
  readonly origin: string;
  readonly before: string;
  readonly place: string;
}

/** Lists this database's replication origins that were lent to transactions which have not committed. */
export async function readUncommittedOrigins(control: ControlClient): Promise<LentOrigin[]> {
  const { rowCount } = await control.ask(`SELECT WHERE ${hasOwnTable('lent_origin')}`);
  if (rowCount === 0) return [];
  const { rows } = await control.ask<LentOrigin>(
    `SELECT origin, before, place FROM multimaster.lent_origin WHERE pg_catalog.pg_xact_status(xid) <> 'committed'`,
  );
  return rows;
}

const SETTLE = `
DO $do$
DECLARE
  lent record;
BEGIN
  FOR lent IN SELECT * FROM multimaster.lent_origin LOOP
    IF pg_catalog.pg_xact_status(lent.xid) = 'in progress' THEN
      PERFORM pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity
      WHERE backend_xid = lent.xid::pg_catalog.xid;
      RAISE EXCEPTION 'transaction % still has replication origin "%"', lent.xid, lent.origin USING ERRCODE = '55006';
    END IF;
    IF pg_catalog.pg_xact_status(lent.xid) = 'aborted' THEN
      PERFORM pg_catalog.pg_replication_origin_advance(lent.origin, lent.before)
      FROM pg_catalog.pg_replication_origin_status s WHERE s.external_id = lent.origin AND s.remote_lsn = lent.place;
    END IF;
    DELETE FROM multimaster.lent_origin WHERE origin = lent.origin;
  END LOOP;
END
$do$`;

/**
 * Resets the replication origins that were lent to transactions which did not commit. Call this before reading origin
 * positions. From PostgreSQL 16, an abort also advances an origin. A session that died just before its COMMIT therefore
 * leaves the origin at a log entry that this server has not committed.
 */
export async function settleLentOrigins(control: ControlClient): Promise<void> {
  await takeOver(control, () => control.ask(SETTLE));
}
