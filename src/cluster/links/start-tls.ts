import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { connect, createServer, type ConnectionOptions, type TLSSocket } from 'node:tls';

/**
 * TLS with a pre-shared key, which authenticates both ends without certificates. OpenSSL adds an ephemeral key
 * exchange, so recorded traffic stays unreadable to someone who learns the key later. Such a key needs a cipher suite
 * with SHA-256. `ca` is empty so that no authority is trusted.
 */
const KEYED_TLS = { minVersion: 'TLSv1.3', ciphers: 'TLS_AES_128_GCM_SHA256', ca: [] as string[] } as const;

/** Starts the client side of TLS on an open connection. */
export function connectTls(socket: Duplex, options: ConnectionOptions): Promise<TLSSocket> {
  return new Promise((resolve, reject) => {
    const secured = connect({ socket, ...options });
    // Forward TLS errors to the underlying socket, because the caller listens for errors there.
    secured.on('error', (error: Error) => socket.destroy(error));
    secured.once('close', () => reject(new Error('connection closed during the TLS handshake')));
    secured.once('secureConnect', () => resolve(secured));
  });
}

/** Starts the client side of TLS. Rejects unless the other end has `key`, whatever certificate it presents. */
export const connectWithKey = (socket: Socket, key: Buffer): Promise<TLSSocket> =>
  connectTls(socket, { ...KEYED_TLS, rejectUnauthorized: true, pskCallback: () => ({ psk: key, identity: 'pgmm' }) });

/** Starts the server side of TLS. Rejects unless the other end has `key`. */
export function acceptWithKey(socket: Socket, key: Buffer): Promise<TLSSocket> {
  return new Promise((resolve, reject) => {
    // Each connection has its own server, so that no session ticket of another connection can replace the key.
    const server = createServer({ ...KEYED_TLS, pskCallback: () => key });
    server.once('tlsClientError', (error) => reject(new Error(`TLS: ${error.message}`)));
    server.once('secureConnection', (secured) => resolve(secured.on('error', (error: Error) => socket.destroy(error))));
    server.emit('connection', socket);
  });
}
