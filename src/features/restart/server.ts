/** Finds out whether and how a proxy can restart its PostgreSQL server. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Config } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { ConnectionError, errorCode } from '../../postgres/errors.ts';
import { APPLICATION_NAME } from '../../replication/commit/origins.ts';
import { findDebianServer, type DebianServer } from '../../runtime/debian-server.ts';
import { hasSystemd, otherUnitOf, RESTART_SOCKET, restartUnit } from '../../runtime/server-unit.ts';
import { DataDirectory } from '../reclone/data-directory.ts';

type Settings = Pick<Config, 'postgres' | 'reclone'>;

const START_TIME = 'SELECT extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text AS time';

const SERVER = `SELECT pg_catalog.pg_read_file('postmaster.pid') AS "pidFile",
  coalesce(nullif(pg_catalog.current_setting('pgmm.supervised', true), '')::boolean, false) AS "isSupervised"`;

/**
 * The lines with which the server would not start. pg_file_settings also has an error for a valid change that needs a
 * restart, but reading that view sets `pending_restart` for it in this session.
 */
const FILE_ERRORS = `SELECT sourcefile AS file, sourceline AS line, name, error FROM pg_catalog.pg_file_settings
  WHERE error IS NOT NULL AND sourcefile IS NOT NULL
  UNION ALL SELECT pg_catalog.current_setting('hba_file'), line_number, NULL, error
  FROM pg_catalog.pg_hba_file_rules WHERE error IS NOT NULL`;
const PENDING = 'SELECT pg_catalog.lower(name) AS name FROM pg_catalog.pg_settings WHERE pending_restart';

/** Requests a fast shutdown. The server runs the program in its data directory. */
const SHUT_DOWN = `COPY (SELECT WHERE false) TO PROGRAM 'read -r pid <postmaster.pid && kill -INT "$pid"'`;

async function onServer<Result>(config: Settings, work: (client: ControlClient) => Promise<Result>): Promise<Result> {
  const client = await connect(config, config.postgres.database, `${APPLICATION_NAME} restart`);
  try {
    return await work(client);
  } finally {
    await client.end();
  }
}

/** Returns a text that changes with each start of the server. */
export const serverStart = (config: Settings): Promise<string> =>
  onServer(config, async (client) => (await client.ask<{ time: string }>(START_TIME)).rows[0].time);

/** Returns a function that restarts the server. Throws if there is no way, or if the server's files have an error. */
export async function prepareServerRestart(config: Settings): Promise<() => Promise<void>> {
  const { pidFile, isSupervised } = await onServer(config, async (client) => {
    await refuseFileErrors(client);
    return (await client.ask<{ pidFile: string; isSupervised: boolean }>(SERVER)).rows[0];
  });
  if (isSupervised) return () => onServer(config, shutDown);
  const debian = await ownDebianServer(config, pidFile);
  const isUnderUnit = debian !== undefined && hasSystemd();
  if (isUnderUnit && existsSync(RESTART_SOCKET)) return () => restartUnit(debian);
  if (isUnderUnit)
    throw new Error('its proxy may not restart PostgreSQL: install and start the systemd unit pgmm-postgres.socket');
  const control = (action: string): string | undefined => debian && `pg_ctlcluster ${debian.names.join(' ')} ${action}`;
  const { dataDirectory = debian?.dataDirectory, stop = control('stop'), start = control('start') } = config.reclone;
  if (dataDirectory === undefined || stop === undefined || start === undefined)
    throw new Error(
      'its proxy cannot restart PostgreSQL: set reclone.data_directory, reclone.stop and reclone.start, or set ' +
        'pgmm.supervised = on in postgresql.conf if the server is started again whenever it exits',
    );
  const directory = new DataDirectory(dataDirectory);
  if (!(await directory.isServerRunning()))
    throw new Error(`no PostgreSQL server runs in reclone.data_directory ${dataDirectory}`);
  return () => directory.restart({ stop, start });
}

async function refuseFileErrors(client: ControlClient): Promise<void> {
  const { rows } = await client.ask<{ file: string; line: number; name: string | null; error: string }>(FILE_ERRORS);
  const pending = (await client.ask<{ name: string }>(PENDING)).rows.map(({ name }) => name);
  const errors = rows
    .filter(({ name }) => name === null || !pending.includes(name.toLowerCase()))
    .map(({ file, line, name, error }) => `${file}:${line}: ${name === null ? '' : `${name}: `}${error}`);
  if (errors.length > 0) throw new Error(`its PostgreSQL would not start: ${errors.join('; ')}`);
}

/** Returns the server that has written `pidFile`, if Debian's tools manage it on this machine. */
async function ownDebianServer({ postgres }: Settings, pidFile: string): Promise<DebianServer | undefined> {
  const server = await findDebianServer(postgres.port);
  if (server === undefined) return undefined;
  const file = join(server.dataDirectory, 'postmaster.pid');
  const isSame = existsSync(file) && readFileSync(file, 'utf8') === pidFile;
  return isSame && otherUnitOf(server.dataDirectory) === undefined ? server : undefined;
}

async function shutDown(client: ControlClient): Promise<void> {
  try {
    await client.ask(SHUT_DOWN);
  } catch (error) {
    // The shutdown can end the session before its reply.
    if (!(error instanceof ConnectionError) && errorCode(error) !== '57P01') throw error;
  }
}
