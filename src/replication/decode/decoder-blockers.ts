import type { ErrorReport } from '../../commit/core/types.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { APPLICATION_NAME } from '../commit/origins.ts';

/** A backend that holds or awaits a lock which a decoder waits for. */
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
 * Finds the backends for which a decoder of this server has waited longer than `deadlock_timeout`. To write a value of
 * a row type as text, PostgreSQL locks the type's relation. A transaction that blocks this cannot commit, because every
 * commit waits for the decoder. PostgreSQL does not see that deadlock.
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
