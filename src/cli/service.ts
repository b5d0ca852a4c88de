import { execFile, fork } from 'node:child_process';
import { once } from 'node:events';
import { promisify } from 'node:util';
import { findDebianServer, type DebianServer } from '../runtime/debian-server.ts';
import { findServerWithUnit, hasSystemd, otherUnitOf, startUnit, stopOutsideUnit } from '../runtime/server-unit.ts';
import { ownerOfNode, switchUser } from './service-user.ts';

/**
 * A request from the unprivileged child process to its parent, which runs as root.
 *
 * A command that controls services needs two users: files and connections must belong to the service user, but only
 * root can control services. The command therefore runs in a child process that drops root's privileges, and the parent
 * does nothing but execute these requests.
 */
type Request =
  | { readonly action: 'start' | 'stop' }
  | { readonly action: 'restart-postgres'; readonly port: number }
  | { readonly action: 'start-postgres'; readonly dataDirectory: string };

interface Answer {
  readonly error?: string;
}

const run = promisify(execFile);
/** The environment variable by which the unprivileged child process knows that its parent runs as root. */
const IS_CHILD = 'PGMM_HAS_ROOT_PARENT';
/** The commands that may have to start PostgreSQL's unit even without --start. */
const REPLACE_DATA = ['restore', 'reclone', 'join', 'replace'];

/**
 * Loads and runs a command. Under root, the command runs as the user that PGMM_USER names; the Debian package sets that
 * variable. If it is not set, `ownerOfNode` decides. Without an owner, a command with --start runs as postgres.
 */
export async function asServiceUser<T>(load: () => Promise<T>, work: (loaded: T) => Promise<unknown>): Promise<void> {
  const args = process.argv.slice(2);
  const startsProxy = args.includes('--start') && args[0] !== 'restore';
  const controlsServices = startsProxy || (REPLACE_DATA.includes(args[0]) && hasSystemd());
  const isRoot = process.getuid?.() === 0;
  if (isRoot && controlsServices && process.env[IS_CHILD] === undefined) return serveChild();
  // Load the modules before dropping privileges, because the service user may be unable to read them.
  const loaded = await load();
  if (isRoot) {
    const user = process.env['PGMM_USER'] ?? (await ownerOfNode(args)) ?? (startsProxy ? 'postgres' : undefined);
    if (user !== undefined) await switchUser(user);
  }
  await work(loaded);
}

async function serveChild(): Promise<void> {
  const child = fork(process.argv[1], process.argv.slice(2), { env: { ...process.env, [IS_CHILD]: '1' } });
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => child.kill(signal));
  child.on('message', (request: Request) => {
    void executeRequest(request)
      .then(
        (): Answer => ({}),
        (error: unknown): Answer => ({ error: (error as Error).message }),
      )
      .then((answer) => child.connected && child.send(answer));
  });
  const [code] = (await once(child, 'exit')) as [number | null];
  process.exitCode = code ?? 1;
}

async function executeRequest(request: Request): Promise<void> {
  if (request.action === 'start-postgres') {
    const server = await findServerWithUnit(request.dataDirectory);
    if (server === undefined) throw new Error(`could not find the systemd unit for ${request.dataDirectory}`);
    return startUnit(server);
  }
  if (request.action !== 'restart-postgres') {
    await run('systemctl', request.action === 'start' ? ['enable', '--now', 'pgmm'] : ['stop', 'pgmm']);
    return;
  }
  const server = await findDebianServer(request.port);
  if (server === undefined) throw new Error('could not restart PostgreSQL: restart it, and run this command again');
  const unit = otherUnitOf(server.dataDirectory);
  if (unit !== undefined)
    throw new Error(`PostgreSQL runs under the systemd unit ${unit}: restart the server, and run this command again`);
  // For root, pg_ctlcluster calls systemctl, which cannot restart a server that runs outside its unit.
  await stopOutsideUnit(server);
  await run('pg_ctlcluster', [...server.names, 'restart']);
}

/** Starts the server's unit, through the parent process if root has started this command. */
export const startPostgres = (server: DebianServer): Promise<void> =>
  process.env[IS_CHILD] === undefined
    ? startUnit(server)
    : controlService({ action: 'start-postgres', dataDirectory: server.dataDirectory });

/** Throws unless this process has a parent running as root, which `controlService` requires. */
export function requireRoot(): void {
  if (process.env[IS_CHILD] === undefined) throw new Error('--start controls services: run this command with sudo');
}

/** Asks the parent process, which runs as root, to control the proxy's service or PostgreSQL's. */
export async function controlService(request: Request): Promise<void> {
  const answered = new Promise<Answer>((resolve) => process.once('message', resolve));
  process.send?.(request);
  const { error } = await answered;
  if (error !== undefined) throw new Error(error.trim());
}
