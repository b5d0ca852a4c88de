import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

/** A server that Debian's postgresql-common manages. */
export interface DebianServer {
  /** The first two arguments of pg_ctlcluster, which identify the server. */
  readonly names: readonly [version: string, name: string];
  readonly dataDirectory: string;
}

/** Returns the server that pg_lsclusters lists for this port, or undefined if there is none. */
export async function findDebianServer(port: number): Promise<DebianServer | undefined> {
  const { stdout } = await promisify(execFile)('pg_lsclusters', ['--no-header']).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return { stdout: '' };
    throw error;
  });
  for (const line of stdout.split('\n')) {
    const [version, name, used, , , dataDirectory] = line.split(/\s+/);
    if (Number(used) === port && /^[\w.-]+$/.test(name)) return { names: [version, name], dataDirectory };
  }
  return undefined;
}
