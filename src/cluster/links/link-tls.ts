import type { Socket } from 'node:net';
import { duplexPair, type Duplex } from 'node:stream';
import { checkServerIdentity, createServer, type Server, type TLSSocket } from 'node:tls';
import type { NodeId } from '../../runtime/ids.ts';
import type { Credentials, TlsFiles } from '../../runtime/tls-files.ts';
import { HANDSHAKE_TIMEOUT } from './handshake.ts';
import { connectTls } from './start-tls.ts';

export const LINK_TLS = { minVersion: 'TLSv1.3' } as const;

export interface LinkTlsOptions {
  /**
   * Whether every link needs a certificate that names the peer. If false, a link uses certificates only when both ends
   * have one.
   */
  readonly isRequired: boolean;
  readonly files: TlsFiles;
  /** Returns the DNS name or IP address that a node's certificate must contain. */
  readonly nameOf: (node: NodeId) => string;
}

/** The TLS of `peer_tls` on the links between nodes: both ends present a certificate. */
export class LinkTls {
  readonly isRequired: boolean;
  readonly #files: TlsFiles;
  readonly #nameOf: (node: NodeId) => string;
  readonly #server: Server;
  #served: Credentials;
  #seen: Credentials;

  constructor({ isRequired, files, nameOf }: LinkTlsOptions) {
    this.isRequired = isRequired;
    this.#files = files;
    this.#nameOf = nameOf;
    this.#served = files.current;
    this.#seen = this.#served;
    this.#server = createServer({ ...this.#served.options, ...ASK_FOR_CERTIFICATE });
  }

  /** Registers callbacks for the outcome of each handshake that `accept` begins. */
  onHandshake(
    accepted: (socket: TLSSocket) => void,
    refused: (remote: string | undefined, reason: string) => void,
  ): void {
    this.#server.on('secureConnection', accepted);
    this.#server.on('tlsClientError', (error, socket) => refused(socket.remoteAddress, `TLS: ${error.message}`));
  }

  /** Starts the server side of TLS on an accepted connection, whose peer is about to begin the TLS handshake. */
  accept(socket: Socket): void {
    const { current } = this.#files;
    if (current !== this.#served) this.#server.setSecureContext(current.options);
    this.#served = current;
    this.#server.emit('connection', socket);
  }

  /**
   * Starts the client side of TLS after the peer has agreed to it. Rejects if TLS is required and the peer's
   * certificate is not valid for `node`.
   */
  async begin(socket: Socket, node: NodeId): Promise<TLSSocket> {
    const secured = await connectWithCertificate(socket, this.#files.current);
    const problem = this.isRequired ? this.problem(secured, node) : undefined;
    // The caller closes the connection, with this error as the reason.
    if (problem !== undefined) throw new Error(problem);
    return secured;
  }

  /** Returns why the peer's certificate is not valid for `node`, or undefined if it is valid. */
  problem(socket: TLSSocket, node: NodeId): string | undefined {
    return problemOf(socket, node, this.#nameOf(node));
  }

  /** Whether the certificate files have been reloaded since the last call. */
  changed(): boolean {
    const { current } = this.#files;
    const isNew = current !== this.#seen;
    this.#seen = current;
    return isNew;
  }
}

/**
 * The TLS server accepts any certificate, and `LinkTls.problem` validates it afterwards. That way a refused peer
 * receives the exact reason, which a TLS alert could not carry.
 */
const ASK_FOR_CERTIFICATE = { requestCert: true, rejectUnauthorized: false, handshakeTimeout: HANDSHAKE_TIMEOUT };

/** `problemOf` validates the other end's certificate later, against the name of its node. */
const connectWithCertificate = (socket: Duplex, { context }: Credentials): Promise<TLSSocket> =>
  connectTls(socket, { secureContext: context, rejectUnauthorized: false, checkServerIdentity: () => undefined });

function problemOf(socket: TLSSocket, node: number, name: string): string | undefined {
  const certificate = socket.getPeerCertificate();
  const subject = `the certificate of node ${node}`;
  // getPeerCertificate() returns an empty object if the peer presented no certificate.
  if (!('subject' in certificate)) return `node ${node} presented no certificate`;
  if (!socket.authorized) {
    const code = String(socket.authorizationError);
    switch (code) {
      case 'CERT_HAS_EXPIRED':
        return `${subject}, or of its authority, has expired (valid to ${certificate.valid_to})`;
      case 'CERT_NOT_YET_VALID':
        return `${subject} is not valid before ${certificate.valid_from}: check the clocks`;
      case 'INVALID_PURPOSE':
        return `${subject} must be for servers and for clients (extendedKeyUsage serverAuth, clientAuth)`;
      default:
        return `${subject} is not from an authority in peer_tls.ca_file (${code})`;
    }
  }
  if (checkServerIdentity(name, certificate) === undefined) return undefined;
  const names = certificate.subjectaltname ?? 'no name (it has no subjectAltName)';
  return `${subject} is for ${names}, not for "${name}"`;
}

/**
 * Tests this node's certificate with an in-memory TLS handshake. Returns the problem that other nodes would find with
 * it if they trust the same authorities.
 */
export async function ownCertificateProblem(
  credentials: Credentials,
  node: number,
  name: string,
): Promise<string | undefined> {
  const [here, there] = duplexPair();
  const server = createServer({ ...credentials.options, ...ASK_FOR_CERTIFICATE });
  try {
    const accepted = new Promise<TLSSocket>((resolve, reject) => {
      server.once('secureConnection', resolve).once('tlsClientError', reject);
    });
    server.emit('connection', there);
    const [caller, called] = await Promise.all([connectWithCertificate(here, credentials), accepted]);
    return problemOf(caller, node, name) ?? problemOf(called, node, name);
  } finally {
    here.destroy();
    there.destroy();
  }
}
