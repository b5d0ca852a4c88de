/** Helpers for skipping a transaction that PostgreSQL cannot decode (docs/internals/encodings.md). */
import type { ControlClient } from '../../postgres/control-client.ts';
import { PgError } from '../../runtime/errors.ts';
import { parseLsn, type Lsn } from '../../runtime/ids.ts';

/**
 * Matches the SQLSTATEs of errors that are unrelated to the transaction being decoded: failures of the connection, the
 * server or the slot, and a missing publication.
 */
const INDEPENDENT_OF_CHANGES = /^(08|40|5[578]|53[^2]|42704)/;

export const isCausedByChanges = ({ sqlstate, severity }: PgError): boolean =>
  severity === 'ERROR' && !INDEPENDENT_OF_CHANGES.test(sqlstate);

/** The placeholder for the table names in a bypass report, if the bypassing transaction could not be decoded. */
export const UNKNOWN_TABLES = '(tables that could not be decoded)';
/** The OID that stands for UNKNOWN_TABLES. No table has it. */
export const UNKNOWN_OID = 0;

/**
 * The size in bytes of the longest change that is replicated. PostgreSQL can decode a slightly longer one, but the
 * message that replays it could then exceed the same limit of 1 GB.
 */
export const MAX_CHANGE_BYTES = 1_073_500_000;

export const CHANGE_TOO_LONG = new PgError('54000', 'a row is too long');

export function undecodable({ sqlstate, message }: PgError): PgError {
  // An output function whose result would exceed 1 GB raises this internal error, which is never translated.
  const code = message.startsWith('invalid memory alloc request size') ? CHANGE_TOO_LONG.sqlstate : sqlstate;
  return new PgError(code, `could not decode the transaction for the other nodes: ${message}`, {
    detail: 'PostgreSQL could not convert a changed row to text. The transaction was rolled back.',
    hint: 'Check that each value can be read as text, and that no row exceeds 1 GB as text.',
  });
}

export function notStreamed(xid: number): PgError {
  return new PgError('55000', 'could not decode the transaction for the other nodes', {
    detail:
      `PostgreSQL could not convert a row of transaction ${xid} to text. ` +
      'Until that transaction ends, only transactions that can be prepared commit in this database on this node.',
    hint: 'Retry the transaction, unless it has written such a row itself.',
  });
}

/** The error in the moment between the end of that transaction and the restart of the walsender. */
export const NOT_STREAMED_YET = new PgError('40001', 'could not decode the transaction for the other nodes', {
  detail: 'Logical decoding was being restarted after an error in another transaction.',
  hint: 'The transaction might succeed if retried.',
});

/** Returns no row while transaction $1 holds the lock on its own ID, that is, while it is running or prepared. */
const POSITION_AFTER = `
SELECT pg_catalog.pg_current_wal_flush_lsn()::pg_catalog.text AS flushed
WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_locks WHERE transactionid = $1::pg_catalog.xid)`;

/** Returns the end of the WAL, or undefined while the transaction is in progress. */
export async function positionAfter(server: ControlClient, xid: number): Promise<Lsn | undefined> {
  const row = (await server.ask<{ flushed: string }>(POSITION_AFTER, [String(xid)])).rows.at(0);
  return row && parseLsn(row.flushed);
}
