import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { Socket } from 'node:net';
import type pg from 'pg';

/** The process IDs of a proxy's workers, including those that accept no clients yet. Linux only. */
export function workersOf(proxy: number): number[] {
  const children = readFileSync(`/proc/${proxy}/task/${proxy}/children`, 'utf8').split(' ').filter(Boolean);
  // The process that looks up host names is a child too.
  return children
    .map(Number)
    .filter((pid) => /proxy\/worker\.[jt]s/.test(readFileSync(`/proc/${pid}/cmdline`, 'utf8')));
}

/** The worker that has the other end of a client's connection. */
export function workerOf(proxy: number, client: pg.Client): number {
  const { stream } = client.connection;
  if (!(stream instanceof Socket)) throw new Error('the client has no socket');
  const { localPort = 0, remotePort = 0 } = stream;
  const hasPort = (address: string, port: number): boolean => Number.parseInt(address.split(':')[1], 16) === port;
  const sockets = readFileSync('/proc/net/tcp', 'utf8').trim().split('\n').slice(1);
  const [inode] = sockets
    .map((line) => line.trim().split(/\s+/))
    .filter(([, local, remote]) => hasPort(local, remotePort) && hasPort(remote, localPort))
    .map((fields) => fields[9]);
  const owner = workersOf(proxy).find((pid) => openFiles(pid).includes(`socket:[${inode}]`));
  if (owner === undefined) throw new Error(`no worker has the connection from port ${localPort}`);
  return owner;
}

function openFiles(pid: number): string[] {
  return readdirSync(`/proc/${pid}/fd`).flatMap((descriptor) => {
    try {
      return [readlinkSync(`/proc/${pid}/fd/${descriptor}`)];
    } catch (error) {
      // The descriptor was closed after the directory was listed.
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return [];
      throw error;
    }
  });
}
