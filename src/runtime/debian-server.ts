import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

/** A server that Debian's postgresql-common manages. */
export interface DebianServer {
  /** The first two arguments of pg_ctlcluster, which identify the server. */
  readonly names: readonly [version: string, name: string];
  readonly port: number;
  readonly isRunning: boolean;
  readonly dataDirectory: string;
}

/** Returns the server that pg_lsclusters lists for this port, or undefined if there is none. */
export async function findDebianServer(port: number): Promise<DebianServer | undefined> {
  return (await listDebianServers()).find((server) => server.port === port);
}

export async function listDebianServers(): Promise<DebianServer[]> {
  const { stdout } = await promisify(execFile)('pg_lsclusters', ['--no-header']).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return { stdout: '' };
    throw error;
  });
  return stdout.split('\n').flatMap((line): DebianServer[] => {
    if (!/^[\d.]+\s+[\w.-]+\s/.test(line)) return [];
    const [version, name, port, status, , dataDirectory] = line.split(/\s+/);
    return [{ names: [version, name], port: Number(port), isRunning: status.startsWith('online'), dataDirectory }];
  });
}
