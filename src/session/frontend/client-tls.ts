import type { Socket } from 'node:net';
import { createSecureContext, createServer, TLSSocket } from 'node:tls';
import type { SecureContext, SecureContextOptions } from 'node:tls';

export const ALPN = 'postgresql';

export interface ListenerTls {
  readonly cert: string | Buffer;
  readonly key: string | Buffer;
  /** With authorities, clients are asked for a certificate. They may come without one. */
  readonly ca?: string | Buffer;
}

/** The proxy's end of TLS with clients. */
export class ClientTls {
  readonly #options: SecureContextOptions;
  readonly #context: SecureContext;

  /** Throws where the certificate or its key can't be used. */
  constructor(tls: ListenerTls) {
    this.#options = { ...tls, minVersion: 'TLSv1.2' };
    this.#context = createSecureContext(this.#options);
  }

  /** Calls `done` after the handshake. A client whose handshake fails is told so by TLS, and dropped. */
  accept(socket: Socket, done: (secured: TLSSocket) => void): void {
    if (this.#options.ca === undefined) {
      const secured = new TLSSocket(socket, { isServer: true, secureContext: this.#context, ALPNProtocols: [ALPN] });
      secured.on('error', () => secured.destroy()).once('secure', () => done(secured));
      return;
    }
    // Only a tls.Server says whether a certificate is valid. With one for each client no TLS session is resumed, so
    // every connection shows its certificate, as it must to PostgreSQL.
    createServer({ ...this.#options, requestCert: true, rejectUnauthorized: false, ALPNProtocols: [ALPN] })
      .once('secureConnection', (secured) => done(secured.on('error', () => secured.destroy())))
      .once('tlsClientError', () => socket.destroy())
      .emit('connection', socket);
  }
}

/** Throws where the certificate or its key can't be used. Without either, no TLS is offered. */
export function secureContext(tls: ListenerTls | undefined): ClientTls | undefined {
  return tls === undefined ? undefined : new ClientTls(tls);
}

/** The common name in a client's certificate; undefined unless the certificate is valid and has exactly one. */
export function certifiedName(socket: Socket): string | undefined {
  if (!(socket instanceof TLSSocket) || !socket.authorized) return undefined;
  const name = (socket.getPeerCertificate() as { subject?: { CN?: unknown } } | null)?.subject?.CN;
  return typeof name === 'string' ? name : undefined;
}
