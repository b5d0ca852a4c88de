import { setTimeout as sleep } from 'node:timers/promises';
import type { Config } from '../../config/schema.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { PRINT_INTERVAL_MS, type Print } from '../progress.ts';

export interface Receiver {
  readonly isStandby: boolean;
  readonly systemIdentifier: string;
  readonly replayed: string;
  readonly isPaused: boolean;
  /** This and the following fields are null unless the server streams from another. */
  readonly timeline: number | null;
  readonly slot: string | null;
  readonly name: string | null;
}

/** The pattern also matches fallback_application_name, which follows application_name. */
const RECEIVER = `
SELECT recovers AS "isStandby", (pg_catalog.pg_control_system()).system_identifier::text AS "systemIdentifier",
  coalesce(pg_catalog.pg_last_wal_replay_lsn(), '0/0')::text AS replayed,
  CASE WHEN recovers THEN pg_catalog.pg_is_wal_replay_paused() ELSE false END AS "isPaused",
  w.received_tli AS timeline, w.slot_name AS slot,
  substring(w.conninfo FROM 'application_name=(.*?) [a-z_]+=') AS name
FROM pg_catalog.pg_is_in_recovery() recovers LEFT JOIN pg_catalog.pg_stat_wal_receiver w ON w.status = 'streaming'`;

/** The milliseconds for which replay may make no progress. A standby reconnects every five seconds by default. */
const STALL_LIMIT = 30_000;

export const readReceiver = (config: Pick<Config, 'postgres'>): Promise<Receiver> =>
  inDatabase(config, config.postgres.database, async (client) => (await client.ask<Receiver>(RECEIVER)).rows[0]);

/** Waits until the standby streams and `isReached` holds. Throws if replay stops before that. */
export async function awaitReplay(
  config: Config,
  goal: string,
  isReached: (receiver: Receiver) => boolean | Promise<boolean>,
  print: Print,
): Promise<Receiver> {
  for (let last = '', movedAt = performance.now(), printedAt = movedAt; ;) {
    const receiver = await readReceiver(config);
    const { replayed, isPaused, timeline } = receiver;
    if (!isPaused && timeline !== null && (await isReached(receiver))) return receiver;
    const now = performance.now();
    if (replayed !== last) [last, movedAt] = [replayed, now];
    if (isPaused || now - movedAt > STALL_LIMIT) {
      const cause = isPaused
        ? 'its replay is paused'
        : timeline === null
          ? 'it is not streaming'
          : 'its replay is delayed';
      throw new Error(
        `this standby may lack commits, and was not promoted: it is at ${replayed} and must replay ${goal}, but ` +
          `${cause}; correct that, and run this command again`,
      );
    }
    await sleep(100);
    if (now - printedAt < PRINT_INTERVAL_MS) continue;
    print(`the standby is at ${replayed}, and must replay ${goal}`);
    printedAt = now;
  }
}
