import type { ErrorReport } from '../../commit/core/types.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { APPLICATION_NAME } from '../commit/origins.ts';

/** A backend that blocks a decoder, by holding a lock or by being ahead of the decoder in the lock's queue. */
export interface DecoderBlocker {
  readonly pid: number;
  readonly relation: number;
  readonly database: number;
}

/**
 * pg_blocking_pids() reports a prepared transaction as PID 0, which this query omits. The lateral subquery reads
 * pg_locks only if a decoder is waiting.
 */
const BLOCKERS = `
SELECT b.pid, l.relation, l.database
FROM pg_catalog.pg_stat_get_activity(NULL) a,
  LATERAL (SELECT * FROM pg_catalog.pg_locks l WHERE l.pid = a.pid AND l.relation >= 16384
    AND l.waitstart < pg_catalog.now() - pg_catalog.current_setting('deadlock_timeout')::interval OFFSET 0) l,
  pg_catalog.unnest(pg_catalog.pg_blocking_pids(l.pid)) b (pid)
WHERE a.backend_type = 'walsender' AND a.application_name = '${APPLICATION_NAME} decoder' AND a.wait_event = 'relation'
  AND b.pid <> 0`;

/**
 * Finds the backends that have blocked a decoder of this server for longer than `deadlock_timeout`.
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
    `blocked by process ${pid}.`,
  hint: 'Retry the transaction.',
});
