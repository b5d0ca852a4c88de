import type { ControlClient } from '../../postgres/control-client.ts';
import { parseLsn, type Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';

const MAX_RELATIONS = 20_000;
/** A new walsender reads the WAL from the slot's restart_lsn again, and commits wait meanwhile. */
const MAX_REREAD = 64n * 1024n * 1024n;
const QUERY_INTERVAL = 1000;
const RESTART_LSN = `SELECT restart_lsn::pg_catalog.text AS position FROM pg_catalog.pg_replication_slots
WHERE slot_name = $1 AND restart_lsn IS NOT NULL`;

/**
 * A walsender and its decoder keep the description of each relation that was written, also after it is dropped. Returns
 * the test of whether to replace the walsender now, which frees that memory.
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
