/**
 * Keeps a Debian server under its systemd unit. A server that any user but root starts with pg_ctlcluster or pg_ctl
 * runs outside that unit. `systemctl stop postgresql` then does nothing, and systemd kills the server together with the
 * service that started it.
 */
import { execFile } from 'node:child_process';
import { existsSync, readFileSync, realpathSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { shellWord } from './command-text.ts';
import { listDebianServers, type DebianServer } from './debian-server.ts';
import { readProc } from './proc.ts';

const run = (program: string, words: readonly string[]): Promise<{ stdout: string }> =>
  promisify(execFile)(program, words, { cwd: '/' });
const unitOf = ({ names }: DebianServer): string => `postgresql@${names.join('-')}`;
const canonical = (path: string): string => (existsSync(path) ? realpathSync(path) : path);

/** Whether systemd manages this machine's services. */
export const hasSystemd = (): boolean => existsSync('/run/systemd/system');

/** Returns the server with this data directory, if it has a systemd unit. */
export async function findServerWithUnit(dataDirectory: string): Promise<DebianServer | undefined> {
  if (!hasSystemd()) return undefined;
  return (await listDebianServers()).find((one) => canonical(one.dataDirectory) === canonical(dataDirectory));
}

/**
 * Whether the server's unit is active or still stopping. When a server exits, systemd runs the unit's stop command,
 * which would also stop a server that was started meanwhile.
 */
export async function isUnitBusy(server: DebianServer): Promise<boolean> {
  // systemctl prints the state, but exits with an error for every state except "active".
  const { stdout } = await run('systemctl', ['is-active', unitOf(server)]).catch((error: unknown) => {
    if (typeof (error as { code?: unknown }).code !== 'number') throw error;
    return error as { stdout: string };
  });
  return ['active', 'deactivating'].includes(stdout.trim());
}

/** Starts the server's unit. If that fails, as it does without the privilege, the error has the command to run. */
export async function startUnit(server: DebianServer): Promise<void> {
  await run('systemctl', ['--no-ask-password', 'start', unitOf(server)]).catch((error: unknown) => {
    const { stderr = '', message } = error as Error & { stderr?: string };
    const [reason] = (stderr || message).split('\n');
    throw new Error(`PostgreSQL is stopped: run "sudo systemctl start ${unitOf(server)}" (${reason})`, {
      cause: error,
    });
  });
}

/** The socket of packaging/pgmm-postgres.socket. */
export const RESTART_SOCKET = '/run/pgmm-postgres.socket';

/** Restarts the server's unit without root's privileges. If that fails, the error has the command to run. */
export async function restartUnit(server: DebianServer): Promise<void> {
  // systemctl cannot restart a server that runs outside its unit.
  await stopOutsideUnit(server);
  const socket = connect(RESTART_SOCKET);
  socket.write(`${server.names.join('-')}\n`);
  const answer = (await text(socket)).trim();
  if (answer.endsWith('restarted')) return;
  const [reason] = answer.split('\n');
  throw new Error(`see the server's log, and run "sudo systemctl start ${unitOf(server)}" (${reason})`);
}

/** Stops the server if it runs in no systemd service, or in the service of this process. Returns whether it did. */
export async function stopOutsideUnit(server: DebianServer): Promise<boolean> {
  if (!hasSystemd() || !server.isRunning) return false;
  const service = serviceOfServer(server.dataDirectory);
  if (service !== undefined && service !== serviceOf('self')) return false;
  await run('pg_ctlcluster', [...server.names, 'stop']);
  return true;
}

/** Returns the systemd service in which the server runs, unless that is Debian's unit or the proxy's. */
export function otherUnitOf(dataDirectory: string): string | undefined {
  const service = hasSystemd() ? serviceOfServer(dataDirectory) : undefined;
  return service === undefined || /^(pgmm$|postgresql@[\d.]+-)/.test(service) ? undefined : service;
}

function serviceOfServer(dataDirectory: string): string | undefined {
  const file = join(dataDirectory, 'postmaster.pid');
  return existsSync(file) ? serviceOf(Number.parseInt(readFileSync(file, 'utf8'), 10)) : undefined;
}

/** Returns the name of the systemd service whose control group contains the process, if there is one. */
const serviceOf = (pid: number | 'self'): string | undefined =>
  /([^/\n]+)\.service$/m.exec(readProc(`${pid}/cgroup`) ?? '')?.[1];

/**
 * Restarts the server under its unit if it runs outside. Call it after any work that may have started the server, even
 * if that work failed. Returns a problem for the operator instead of throwing, so as not to hide that work's error.
 *
 * `otherUnit` is the result of `otherUnitOf` before the work. Such a unit is only reported, never started: its name
 * depends on postmaster.pid, through which PostgreSQL's user could make root start any service.
 */
export async function returnToUnit(
  dataDirectory: string,
  otherUnit?: string,
  start: typeof startUnit = startUnit,
): Promise<string | undefined> {
  try {
    if (otherUnit !== undefined)
      return serviceOfServer(dataDirectory) === otherUnit
        ? undefined
        : `PostgreSQL no longer runs under the systemd unit ${otherUnit}: stop the server, run ` +
            `"sudo systemctl start ${shellWord(otherUnit)}", and use systemctl in reclone.stop and reclone.start`;
    const server = await findServerWithUnit(dataDirectory);
    if (server !== undefined && (await stopOutsideUnit(server))) await start(server);
    return undefined;
  } catch (error) {
    return (error as Error).message.trim();
  }
}
