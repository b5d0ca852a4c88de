import type { ErrorReport } from '../../commit/core/types.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { Gid } from '../../runtime/ids.ts';
import { APPLICATION_NAME } from '../commit/origins.ts';

/** A transaction that blocks a decoder, by holding a lock or by being ahead of the decoder in the lock's queue. */
export interface DecoderBlocker {
  /** Zero for a prepared transaction, which has a `gid` instead. */
  readonly pid: number;
  readonly gid: Gid | null;
  readonly relation: number;
  readonly database: number;
}

/**
 * pg_blocking_pids() reports a prepared transaction as PID 0, so its gid is found by the lock on its transaction ID.
 * The subqueries read pg_locks only if a decoder is waiting.
 */
const BLOCKERS = `
SELECT b.pid, l.relation, l.database, CASE WHEN b.pid = 0 THEN (
    SELECT p.gid FROM pg_catalog.pg_locks h JOIN pg_catalog.pg_locks x USING (virtualtransaction)
      JOIN pg_catalog.pg_prepared_xacts p ON p.transaction = x.transactionid
    WHERE (h.locktype, h.database, h.relation, h.mode) = ('relation', l.database, l.relation, 'AccessExclusiveLock')
      AND h.pid IS NULL AND x.pid IS NULL LIMIT 1) END AS gid
FROM pg_catalog.pg_stat_get_activity(NULL) a,
  LATERAL (SELECT * FROM pg_catalog.pg_locks l WHERE l.pid = a.pid AND l.relation >= 16384
    AND l.waitstart < pg_catalog.now() - pg_catalog.current_setting('deadlock_timeout')::interval OFFSET 0) l,
  pg_catalog.unnest(pg_catalog.pg_blocking_pids(l.pid)) b (pid)
WHERE a.backend_type = 'walsender' AND a.application_name = '${APPLICATION_NAME} decoder' AND a.wait_event = 'relation'
`;

/**
 * Finds the transactions that have blocked a decoder of this server for longer than `deadlock_timeout`.
 *
 * To output a value of a row type, the decoder's walsender locks the type's relation. A transaction with a conflicting
 * lock then blocks the decoder, but needs the decoder in order to commit. PostgreSQL does not see that deadlock.
 */
export async function readDecoderBlockers(client: ControlClient): Promise<DecoderBlocker[]> {
  return (await client.ask<DecoderBlocker>({ name: 'pgmm_decoder_blockers', text: BLOCKERS })).rows;
}

export const decoderDeadlock = ({ pid, relation, database }: DecoderBlocker): ErrorReport => ({
  sqlstate: '40P01',
  message: 'deadlock detected',
  detail:
    `Logical decoding waits for the row type of relation ${relation} of database ${database}; ` +
    `blocked by ${pid === 0 ? 'this transaction' : `process ${pid}`}.`,
  hint: 'Retry the transaction.',
});

/** The error for a transaction that blocks the decoding of its own rows, so that a retry would fail too. */
export const OWN_ROW_TYPE: ErrorReport = {
  sqlstate: '0A000',
  message: 'values of a row type cannot be written in a transaction that locks the type in a coordinated database',
  detail: 'Logical decoding would wait for that lock, which CREATE, ALTER, DROP or LOCK has taken.',
  hint: 'Write the rows in a transaction of their own.',
};
