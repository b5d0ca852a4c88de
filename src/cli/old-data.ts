import { existsSync } from 'node:fs';
import { readdir, rm } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import type { Config } from '../config/schema.ts';
import { readDatabases } from '../proxy/operations/adopt.ts';
import { inDatabase } from '../proxy/operations/own-connection.ts';
import { DataDirectory } from '../features/reclone/data-directory.ts';
import { LOGICAL_COPY_FILE } from '../features/reclone/logical-target.ts';
import { removeRetired } from '../features/reclone/tablespace-files.ts';
import { commandText } from '../runtime/command-text.ts';
import { quote } from '../runtime/sql-text.ts';
import type { Print } from './progress.ts';

/** A database or data directory that a reclone has replaced and kept. */
interface OldData {
  /** The time of the reclone, as it appears in the name. */
  readonly time: string;
  readonly description: string;
  readonly drop: () => Promise<unknown>;
}

const TIME = '[0-9]{8}T[0-9]{6}Z';

const OLD_DATABASES = `
SELECT datname AS name, pg_catalog.substring(datname, '${TIME}$') AS time,
  pg_catalog.pg_size_pretty(pg_catalog.pg_database_size(oid)) AS size
FROM pg_catalog.pg_database WHERE datname ~ '_pgmm_old_${TIME}$' ORDER BY 2, 1`;

async function oldDatabases(config: Config): Promise<OldData[]> {
  const { database } = config.postgres;
  const replicated = new Set((await readDatabases(config)).map(({ name }) => name));
  const { rows } = await inDatabase(config, database, (client) =>
    client.ask<{ name: string; time: string; size: string }>(OLD_DATABASES),
  );
  return rows
    .filter(({ name }) => !replicated.has(name))
    .map(({ name, time, size }) => ({
      time,
      description: `database ${quote(name)} (${size})`,
      drop: () => inDatabase(config, database, (client) => client.ask(`DROP DATABASE ${quote(name)}`)),
    }));
}

async function oldDirectories({ reclone: { dataDirectory } }: Config): Promise<OldData[]> {
  if (dataDirectory === undefined) return [];
  const present = resolve(dataDirectory);
  const prefix = `${present}.pgmm-old-`;
  return (await readdir(dirname(present))).sort().flatMap((name) => {
    const path = join(dirname(present), name);
    const time = path.slice(prefix.length);
    if (!path.startsWith(prefix) || !new RegExp(`^${TIME}$`).test(time)) return [];
    const drop = async (): Promise<void> => {
      if (await new DataDirectory(path).isServerRunning()) throw new Error(`a server is running in ${path}: stop it`);
      await removeRetired([path, present], time);
      await rm(path, { recursive: true });
    };
    return { time, description: `directory ${path}`, drop };
  });
}

/** Implements `pgmm reclone --list-old`. Directories come first, because listing them needs no running server. */
export async function listOldData(config: Config, print: Print): Promise<void> {
  let count = 0;
  for (const find of [oldDirectories, oldDatabases])
    for (const { time, description } of await find(config)) {
      print(`${time}  ${description}`);
      count++;
    }
  print(
    count === 0
      ? `node ${config.node} keeps no data from before a reclone`
      : `old data may have writes that no node has: save those, then run "${commandText('reclone --drop-old TIME')}"`,
  );
}

/** Implements `pgmm reclone --drop-old`: deletes the data that the reclone at `time` has replaced. */
export async function dropOldData(config: Config, time: string, dryRun: boolean, print: Print): Promise<void> {
  const { dataDir, reclone } = config;
  const isInstalling =
    existsSync(join(dataDir, LOGICAL_COPY_FILE)) ||
    (reclone.dataDirectory !== undefined && (await new DataDirectory(reclone.dataDirectory).isInstallPending()));
  if (isInstalling) throw new Error('a reclone is in progress: wait until it has finished');
  for (const find of [oldDirectories, oldDatabases]) {
    const chosen = (await find(config)).filter((one) => one.time === time);
    for (const { description, drop } of chosen) {
      if (!dryRun) await drop();
      print(`${dryRun ? 'would delete' : 'deleted'} ${description}`);
    }
    if (chosen.length > 0) return;
  }
  throw new Error(`--drop-old: no old data has the time ${time}; see "${commandText('reclone --list-old')}"`);
}
