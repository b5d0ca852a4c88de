import type { Socket } from 'node:net';
import { createSecureContext, createServer, TLSSocket } from 'node:tls';
import type { SecureContext, SecureContextOptions } from 'node:tls';

export const ALPN = 'postgresql';

export interface ListenerTls {
  readonly cert: string | Buffer;
  readonly key: string | Buffer;
  /** The trusted certificate authorities. If set, the handshake requests an optional client certificate. */
  readonly ca?: string | Buffer;
}

/** Terminates the TLS connections of clients. */
export class ClientTls {
  readonly #options: SecureContextOptions;
  readonly #context: SecureContext;

  /** Throws if the certificate or its key is unusable. */
  constructor(tls: ListenerTls) {
    this.#options = { ...tls, minVersion: 'TLSv1.2' };
    this.#context = createSecureContext(this.#options);
  }

  /** Calls `done` after the handshake. If the handshake fails, the client gets a TLS alert and is disconnected. */
  accept(socket: Socket, done: (secured: TLSSocket) => void): void {
    if (this.#options.ca === undefined) {
      const secured = new TLSSocket(socket, { isServer: true, secureContext: this.#context, ALPNProtocols: [ALPN] });
      secured.on('error', () => secured.destroy()).once('secure', () => done(secured));
      return;
    }
    // Use a tls.Server, because a bare TLSSocket does not report whether the client's certificate is valid. Each client
    // gets its own server, which prevents TLS session resumption. Every connection must then present its certificate,
    // as with PostgreSQL.
    createServer({ ...this.#options, requestCert: true, rejectUnauthorized: false, ALPNProtocols: [ALPN] })
      .once('secureConnection', (secured) => done(secured.on('error', () => secured.destroy())))
      .once('tlsClientError', () => socket.destroy())
      .emit('connection', socket);
  }
}

/** Returns undefined if TLS is not configured. Throws if the certificate or its key is unusable. */
export function secureContext(tls: ListenerTls | undefined): ClientTls | undefined {
  return tls === undefined ? undefined : new ClientTls(tls);
}

/** The common name in a client's certificate; undefined unless the certificate is valid and has exactly one. */
export function certifiedName(socket: Socket): string | undefined {
  if (!(socket instanceof TLSSocket) || !socket.authorized) return undefined;
  const name = (socket.getPeerCertificate() as { subject?: { CN?: unknown } } | null)?.subject?.CN;
  return typeof name === 'string' ? name : undefined;
}
