import { connect } from 'node:net';
import type { NetConnectOpts, Socket } from 'node:net';
import { join } from 'node:path';
import { secureServer } from './server-tls.ts';
import type { ServerTls } from './server-tls.ts';

/**
 * The address of the local PostgreSQL server. As in libpq, a host that begins with a slash is the directory of its
 * Unix-domain socket.
 */
export interface ServerAddress {
  readonly host: string;
  readonly port: number;
  readonly tls?: ServerTls | undefined;
}

export async function connectToServer(server: ServerAddress): Promise<Socket> {
  const socket = await connected(connect(options(server)));
  return server.tls === undefined ? socket : await secureServer(socket, server.host, server.tls);
}

/** Returns the path of a server's Unix-domain socket, as libpq builds it. */
export const socketPath = (directory: string, port: number): string => join(directory, `.s.PGSQL.${port}`);

function options({ host, port }: ServerAddress): NetConnectOpts {
  return host.startsWith('/') ? { path: socketPath(host, port) } : { host, port, noDelay: true };
}

function connected(socket: Socket): Promise<Socket> {
  return new Promise((resolve, reject) => {
    socket.once('error', reject);
    socket.once('connect', () => {
      socket.off('error', reject);
      resolve(socket);
    });
  });
}
