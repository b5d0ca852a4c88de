import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { asUser, runUser } from '../src/cli/dev/run-user.ts';
import { freePort } from '../test/support/free-ports.ts';
import { makeTempDir, removeTempDir } from '../test/support/temp-dir.ts';
import { waitFor } from '../test/support/wait-for.ts';
import { BenchError } from './pgbench.ts';

export interface Pgbouncer {
  readonly port: number;
  readonly pid: number;
  stop(): Promise<void>;
}

/** Returns the first line of `pgbouncer --version`. */
export function pgbouncerVersion(program: string): string {
  try {
    return execFileSync(program, ['--version'], { encoding: 'utf8' }).split('\n')[0];
  } catch (error) {
    throw new BenchError(
      `${program} can't be run (${(error as Error).message}). Debian's is in /usr/sbin; give its path with --pgbouncer`,
    );
  }
}

/** Starts PgBouncer in session mode in front of one server. `host` may be the server's socket directory. */
export async function startPgbouncer(program: string, server: { host: string; port: number }): Promise<Pgbouncer> {
  const dir = makeTempDir('pgbouncer');
  const file = join(dir, 'pgbouncer.ini');
  const port = await freePort();
  const lines = [
    ...['[databases]', `postgres = host=${server.host} port=${server.port} user=postgres`],
    ...['[pgbouncer]', 'listen_addr = 127.0.0.1', `listen_port = ${port}`, 'unix_socket_dir ='],
    ...['auth_type = any', 'pool_mode = session', 'max_client_conn = 300', 'default_pool_size = 300'],
  ];
  writeFileSync(file, `${lines.join('\n')}\n`, { mode: 0o644 });
  const child = spawn(program, [file], { ...asUser(runUser()), cwd: '/', stdio: ['ignore', 'ignore', 'pipe'] });
  let output = '';
  child.stderr.on('data', (bytes: Buffer) => (output += bytes.toString()));
  const ended = once(child, 'exit');
  const stop = async (): Promise<void> => {
    child.kill('SIGKILL');
    await ended;
    removeTempDir(dir);
  };
  try {
    await waitFor('pgbouncer listens', () => output.includes('process up'), { describe: () => output });
  } catch (error) {
    await stop();
    throw error;
  }
  return { port, pid: child.pid!, stop };
}
