import type { ControlClient } from '../../postgres/control-client.ts';
import { parseLsn, type Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';

const MAX_RELATIONS = 20_000;
/**
 * A walsender is replaced only if the new one has to reread less than this many bytes of WAL. It starts at the slot's
 * restart_lsn, and commits wait until it has caught up.
 */
const MAX_REREAD = 64n * 1024n * 1024n;
const QUERY_INTERVAL = 1000;
const RESTART_LSN = `SELECT restart_lsn::pg_catalog.text AS position FROM pg_catalog.pg_replication_slots
WHERE slot_name = $1 AND restart_lsn IS NOT NULL`;

/**
 * Returns a function that decides whether to replace the walsender now in order to free memory. A walsender and its
 * decoder cache the description of every relation that was written to, even after the relation is dropped.
 */
export function replacementTest(
  control: Pick<ControlClient, 'ask'>,
  slot: string,
  log: Logger,
): (relations: number, received: Lsn) => boolean {
  let restartLsn: Lsn | undefined;
  let nextQuery = 0;

  async function readRestartLsn(): Promise<void> {
    nextQuery = Infinity;
    try {
      const row = (await control.ask<{ position: string }>(RESTART_LSN, [slot])).rows.at(0);
      restartLsn = row && parseLsn(row.position);
    } catch (error) {
      log.warn({ err: error, slot }, 'could not read the position of a replication slot');
    }
    nextQuery = performance.now() + QUERY_INTERVAL;
  }

  return (relations, received) => {
    if (relations <= MAX_RELATIONS) return false;
    if (performance.now() >= nextQuery) void readRestartLsn();
    return restartLsn !== undefined && received - restartLsn < MAX_REREAD;
  };
}
