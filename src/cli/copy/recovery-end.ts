import { setTimeout as sleep } from 'node:timers/promises';
import type { Config } from '../../config/schema.ts';
import { errorCode } from '../../postgres/errors.ts';
import { NOT_READY } from '../../proxy/operations/install-copy.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { PRINT_INTERVAL_MS, type Print } from '../progress.ts';
import { stopWaitingForStandbys } from '../../features/standby/senders.ts';

interface Recovery {
  readonly recovers: boolean;
  /** Whether the recovery ends only when the operator promotes the server. */
  readonly awaitsPromotion: boolean;
  readonly lastCommit: Date | null;
  /** The history file of the server's timeline. Its last line says why the recovery ended. */
  readonly history: string | null;
}

const RECOVERY = `
SELECT recovers, pg_last_xact_replay_timestamp() AS "lastCommit",
  CASE WHEN recovers THEN pg_is_wal_replay_paused() OR (pg_stat_file('standby.signal', true)).size IS NOT NULL
    ELSE false END AS "awaitsPromotion",
  CASE WHEN NOT recovers THEN
    pg_read_file(format('pg_wal/%s.history', left(pg_walfile_name(pg_current_wal_lsn()), 8)), 0, 1000000, true)
  END AS history
FROM pg_is_in_recovery() recovers`;

/** Waits for the end of a recovery that another program has begun, and returns a line that says how far it got. */
export async function awaitRecoveryEnd(config: Pick<Config, 'postgres'>, print: Print): Promise<string> {
  for (;;) {
    const state = await readRecovery(config);
    const reached = state?.lastCommit ? `; last replayed commit: ${state.lastCommit.toISOString()}` : '';
    if (state?.awaitsPromotion === true)
      throw new Error(`this server is still in recovery${reached}: to end that here, run SELECT pg_promote()`);
    const reason = state?.history?.trim().split('\t').at(-1) ?? 'not recorded';
    if (state?.recovers === false) return `end of recovery: ${reason}${reached}`;
    print(`waiting for the end of recovery${reached}`);
    await sleep(PRINT_INTERVAL_MS);
  }
}

/**
 * Removes the settings that a restore or a promotion has left behind. A later standby would inherit the recovery
 * target, and promote itself. Commits would wait for the synchronous standbys of the former server.
 */
export function resetRecoverySettings(config: Pick<Config, 'postgres'>, print: Print): Promise<void> {
  return inDatabase(config, config.postgres.database, async (client) => {
    const targets = `SELECT name FROM pg_settings WHERE starts_with(name, 'recovery_target') AND source <> 'default'`;
    for (const { name } of (await client.ask<{ name: string }>(targets)).rows)
      await client.ask(`ALTER SYSTEM RESET ${name}`);
    for (const line of await stopWaitingForStandbys(client)) print(line);
  });
}

/** Returns undefined while the server does not accept connections yet. */
async function readRecovery(config: Pick<Config, 'postgres'>): Promise<Recovery | undefined> {
  try {
    return (await inDatabase(config, config.postgres.database, (client) => client.ask<Recovery>(RECOVERY))).rows[0];
  } catch (error) {
    if (errorCode(error) === '57P03') return undefined;
    if (!NOT_READY.includes(errorCode(error))) throw error;
    const advice = 'if PostgreSQL was started, its log says why the recovery has failed';
    throw new Error(`${(error as Error).message}: ${advice}`, { cause: error });
  }
}
