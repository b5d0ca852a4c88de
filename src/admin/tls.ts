import type { Server } from 'node:http';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { TlsFiles } from '../runtime/tls-files.ts';

/** The first byte of a TLS handshake. No HTTP method begins with this byte. */
const HANDSHAKE = 0x16;

/**
 * Makes a server accept both HTTPS and HTTP on the same port, so that health checks, `pgmm join` and local commands
 * need no CA certificate. Returns a function that closes the connections that have not sent any data yet.
 */
export function offerTls(server: Server, files: TlsFiles): () => void {
  const [serveHttp] = server.listeners('connection') as ((socket: Socket) => void)[];
  const silent = new Set<Socket>();
  server.off('connection', serveHttp).on('connection', (socket: Socket) => {
    const end = (): void => void socket.destroy();
    silent.add(socket);
    socket.setTimeout(server.requestTimeout, end).on('error', end);
    socket.once('close', () => silent.delete(socket));
    socket.once('readable', () => {
      const first = socket.read() as Buffer | null;
      if (first === null) return end();
      silent.delete(socket);
      socket.unshift(first);
      const isTls = first[0] === HANDSHAKE;
      serveHttp.call(
        server,
        isTls ? new TLSSocket(socket, { isServer: true, secureContext: files.current.context }) : socket,
      );
    });
  });
  return () => silent.forEach((socket) => socket.destroy());
}
