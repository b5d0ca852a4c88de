import { existsSync, readFileSync, statSync } from 'node:fs';
import { appendFile, cp, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { dataOf, tablespaceOf, type BackupDescription } from '../../features/backup/description.ts';
import type { RecoveryPlan } from '../../features/backup/recovery-plan.ts';
import type { ServerLimits } from '../../features/backup/server-limits.ts';
import { errorCode } from '../../postgres/errors.ts';
import { DataDirectory, type Commands } from '../../features/reclone/data-directory.ts';
import { checkFreeSpace } from '../../features/reclone/free-space.ts';
import type { Config } from '../../config/schema.ts';
import { NOT_READY } from '../../proxy/operations/install-copy.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { locateTablespaces } from '../../proxy/reclone-parts.ts';
import { formatLsn, parseLsn, type Lsn } from '../../runtime/ids.ts';
import { poll } from '../dev/poll.ts';
import { ByteProgress, type Print } from '../progress.ts';
import { keepHigherLimits, limitLines } from './limits.ts';
import { describeTime } from '../../features/backup/time-target.ts';
import { otherUnitOf, returnToUnit } from '../../runtime/server-unit.ts';
import { startPostgres } from '../service.ts';

export interface ServerControl extends Commands {
  readonly dataDirectory: string;
}

export interface Restoration {
  /** The directory of the base backup. `archive` is the directory of the WAL archive. */
  readonly directory: string;
  readonly archive: string | undefined;
  readonly backup: BackupDescription;
  /** The LSN at which the backup's WAL begins. */
  readonly start: Lsn;
  readonly plan: RecoveryPlan;
  readonly limits: ServerLimits;
  readonly server: ServerControl;
  /** Settings that the restored server has from its first start on. */
  readonly settings?: Readonly<Record<string, string>>;
}

interface ServerState {
  readonly recovers: boolean;
  readonly replayed: string | null;
  readonly directory: string;
}

const STATE = `SELECT pg_catalog.pg_is_in_recovery() AS recovers,
  pg_catalog.pg_last_wal_replay_lsn()::pg_catalog.text AS replayed,
  pg_catalog.current_setting('data_directory') AS directory`;
/** The error codes that a query gets if PostgreSQL shuts down, for example because recovery has failed. */
const SHUTDOWN_ERRORS = ['ECONNRESET', '57P01', '57P02'];
const POLL_INTERVAL_MS = 200;

/** Throws if the backup cannot replace the server's data directory. Changes nothing. */
export async function examineServer(config: Config, { directory, server }: Restoration): Promise<void> {
  const { dataDirectory } = server;
  if (!existsSync(join(dataDirectory, 'PG_VERSION')))
    throw new Error(
      `${dataDirectory} is not a data directory: the restored server needs its configuration files, even if it ` +
        'has no data',
    );
  const [own, needed] = [dataDirectory, dataOf(directory)].map((one) =>
    readFileSync(join(one, 'PG_VERSION'), 'utf8').trim(),
  );
  if (own !== needed)
    throw new Error(`${dataDirectory} was initialized by PostgreSQL ${own}, but the backup requires ${needed}`);
  await stateOf(config, dataDirectory);
}

export const describeTarget = ({ plan: { lastEntry }, backup }: Restoration): string =>
  `last commit to restore: ${lastEntry ? describeTime(lastEntry) : `older than the backup of ${backup.takenAt}`}`;

/** Runs work that restarts the server, and afterwards returns the server to its systemd unit. */
export async function underUnit(dataDirectory: string, print: Print, work: () => Promise<void>): Promise<void> {
  const otherUnit = otherUnitOf(dataDirectory);
  try {
    await work();
  } finally {
    const problem = await returnToUnit(dataDirectory, otherUnit, startPostgres);
    if (problem !== undefined) print(`warning: ${problem}`);
  }
}

/** Copies the backup next to the data directory. Calls `onVerified` once the checksums of all files have matched. */
export async function stageBackup(
  config: Config,
  restoration: Restoration,
  onVerified: () => Promise<void>,
  print: Print,
): Promise<void> {
  const { directory, backup, server } = restoration;
  const data = new DataDirectory(server.dataDirectory);
  const total = backup.files.reduce((sum, { size }) => sum + size, 0);
  const progress = new ByteProgress('copying the backup', print);
  let done = 0;
  const filter = (path: string): boolean => {
    progress.update(done, total);
    done += statSync(path).size;
    return true;
  };
  await data.beginCopy();
  try {
    const places = await data.beginTablespaces(await locateTablespaces(config, backup.tablespaces));
    await checkFreeSpace(total, [data.copy, ...places.values()]);
    await cp(dataOf(directory), data.copy, { recursive: true, filter });
    for (const [oid, to] of places) await cp(tablespaceOf(directory, oid), to, { recursive: true, filter });
    print('verifying the checksums of the files');
    await data.completeCopy(backup.files, async () => {
      const lines = Object.entries({ ...recoverySettings(restoration), ...restoration.settings }).map(
        ([name, value]) => `${name} = '${value.replaceAll(/['\\]/g, '$&$&')}'\n`,
      );
      lines.push(...limitLines(restoration.limits));
      await appendFile(join(data.copy, 'postgresql.auto.conf'), `\n${lines.join('')}`);
      await writeFile(join(data.copy, 'recovery.signal'), '');
      await onVerified();
    });
  } catch (error) {
    await data.discardCopy();
    throw error;
  }
}

function recoverySettings({ archive, plan }: Restoration): Record<string, string> {
  const quoted = archive?.replaceAll("'", "'\\''").replaceAll('%', '%%');
  return {
    restore_command: quoted === undefined ? 'false' : `cp '${quoted}/%f' '%p'`,
    recovery_target_lsn: formatLsn(plan.target),
    recovery_target_inclusive: 'on',
    // Stay on the backup's timeline. Another node that is already restored may have archived a newer timeline.
    recovery_target_timeline: 'current',
    recovery_target_action: 'promote',
  };
}

/** Replaces the data directory with the copy from `stageBackup`, and waits until recovery has reached its target. */
export async function recover(config: Config, restoration: Restoration, print: Print): Promise<void> {
  const { server, limits } = restoration;
  const data = new DataDirectory(server.dataDirectory);
  const old = await data.install(server, true, new Date());
  await data.finishInstall();
  if (old !== undefined) print(`the former data is in ${old}`);
  await untilWritable(config, restoration, print);
  const needsRestart = await inDatabase(config, config.postgres.database, async (client) => {
    // `keepHigherLimits` must run before any ALTER SYSTEM. It recognizes the restore's temporary lines in
    // postgresql.auto.conf by a comment, and ALTER SYSTEM removes such comments.
    const isPending = await keepHigherLimits(client, data.path, limits, print);
    for (const name of Object.keys(recoverySettings(restoration))) await client.ask(`ALTER SYSTEM RESET ${name}`);
    return isPending;
  });
  if (!needsRestart) return;
  print("restarting PostgreSQL with this node's higher limits");
  await data.restart(server);
  await untilWritable(config, restoration, print);
}

async function untilWritable(config: Config, { server, plan, start }: Restoration, print: Print): Promise<void> {
  const data = new DataDirectory(server.dataDirectory);
  const progress = new ByteProgress('replaying WAL', print);
  for (;;) {
    const state = await stateOf(config, data.path);
    if (state?.recovers === false) break;
    if (state === undefined)
      await poll(`PostgreSQL runs in ${data.path}`, () => data.isServerRunning(), {
        timeoutMs: 5000,
        describe: () => 'see its log for the cause of the failed recovery',
      });
    else if (state.replayed !== null)
      progress.update(Number(parseLsn(state.replayed) - start), Number(plan.target - start));
    await sleep(POLL_INTERVAL_MS);
  }
}

/**
 * Returns the server's recovery state, or undefined while it does not accept connections. Throws if the configured
 * address belongs to a server with a different data directory.
 */
async function stateOf(config: Config, dataDirectory: string): Promise<ServerState | undefined> {
  const { database, host, port } = config.postgres;
  let state: ServerState;
  try {
    [state] = (await inDatabase(config, database, (client) => client.ask<ServerState>(STATE))).rows;
  } catch (error) {
    if ([...NOT_READY, ...SHUTDOWN_ERRORS].includes(errorCode(error))) return undefined;
    if (errorCode(error) !== '28P01') throw error;
    throw new Error(
      `${(error as Error).message}: a restored server has the password of the time to which it was restored; put ` +
        "the server's password into postgres.password or postgres.password_file, and run this command again",
      { cause: error },
    );
  }
  const [served, meant] = [state.directory, dataDirectory].map((path) => statSync(path, { throwIfNoEntry: false }));
  if (served?.ino !== meant?.ino || served?.dev !== meant?.dev)
    throw new Error(`PostgreSQL at ${host}:${port} has its data in ${state.directory}, not in ${dataDirectory}`);
  return state;
}
