import { execFile, fork } from 'node:child_process';
import { once } from 'node:events';
import { promisify } from 'node:util';
import { findDebianServer } from './debian-server.ts';

/**
 * A request from the unprivileged child process to its parent, which runs as root.
 *
 * A command with --start needs two users: files and connections must belong to the service user, but only root can
 * control services. The command therefore runs in a child process that drops root's privileges, and the parent does
 * nothing but execute these requests.
 */
type Request = { readonly action: 'start' | 'stop' } | { readonly action: 'restart-postgres'; readonly port: number };

interface Answer {
  readonly error?: string;
}

const run = promisify(execFile);
/** The environment variable by which the unprivileged child process knows that its parent runs as root. */
const IS_CHILD = 'PGMM_HAS_ROOT_PARENT';

/**
 * Loads and runs a command. Under root, the command runs as the user that PGMM_USER names; the Debian package sets that
 * variable. If it is not set, a command with --start runs as postgres, and any other command stays root.
 */
export async function asServiceUser<T>(load: () => Promise<T>, work: (loaded: T) => Promise<unknown>): Promise<void> {
  const controlsServices = process.argv.includes('--start') && process.argv[2] !== 'restore';
  const user = process.env['PGMM_USER'] ?? (controlsServices ? 'postgres' : undefined);
  const isRoot = process.getuid?.() === 0;
  if (isRoot && controlsServices && process.env[IS_CHILD] === undefined) return serveChild();
  // Load the modules before dropping privileges, because the service user may be unable to read them.
  const loaded = await load();
  if (isRoot && user !== undefined) await switchUser(user);
  await work(loaded);
}

async function switchUser(user: string): Promise<void> {
  const { stdout } = await run('getent', ['passwd', user]).catch((error: unknown) => {
    throw new Error(`system user "${user}" does not exist: set PGMM_USER to the user of the proxy`, { cause: error });
  });
  const [, , uid, gid, , home] = stdout.split(':');
  (process as unknown as { initgroups(user: string, group: number): void }).initgroups(user, Number(gid));
  process.setgid?.(Number(gid));
  process.setuid?.(Number(uid));
  Object.assign(process.env, { HOME: home, USER: user });
}

async function serveChild(): Promise<void> {
  const child = fork(process.argv[1], process.argv.slice(2), { env: { ...process.env, [IS_CHILD]: '1' } });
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
  if (request.action !== 'restart-postgres') {
    await run('systemctl', request.action === 'start' ? ['enable', '--now', 'pgmm'] : ['stop', 'pgmm']);
    return;
  }
  const server = await findDebianServer(request.port);
  if (server === undefined) throw new Error('could not restart PostgreSQL: restart it, and run this command again');
  await run('pg_ctlcluster', [...server.names, 'restart']);
}

/** Throws unless this process has a parent running as root, which `controlService` requires. */
export function requireRoot(): void {
  if (process.env[IS_CHILD] === undefined) throw new Error('--start controls services: run this command with sudo');
}

/** Asks the parent process, which runs as root, to start or stop the proxy or to restart PostgreSQL. */
export async function controlService(request: Request): Promise<void> {
  const answered = once(process, 'message') as Promise<[Answer]>;
  process.send?.(request);
  const [{ error }] = await answered;
  if (error !== undefined) throw new Error(error.trim());
}
