import type { Socket } from 'node:net';
import { duplexPair, type Duplex } from 'node:stream';
import { checkServerIdentity, connect, createServer, type Server, type TLSSocket } from 'node:tls';
import type { NodeId } from '../../runtime/ids.ts';
import type { Credentials, TlsFiles } from '../../runtime/tls-files.ts';
import { HANDSHAKE_TIMEOUT } from './handshake.ts';

/** Every version of this program that has TLS between nodes has this version of it. */
export const LINK_TLS = { minVersion: 'TLSv1.3' } as const;

export interface LinkTlsOptions {
  /**
   * Nobody is talked to in clear, nor without a certificate that names the node. Else a link takes what both ends have.
   */
  readonly isRequired: boolean;
  readonly files: TlsFiles;
  /** What the certificate of each node must name: a DNS name or an address. */
  readonly nameOf: (node: NodeId) => string;
}

/** TLS on the links between nodes, each of which shows a certificate to the other. */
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

  /** Goes on in TLS with a caller that is about to begin it. */
  accept(socket: Socket): void {
    const { current } = this.#files;
    if (current !== this.#served) this.#server.setSecureContext(current.options);
    this.#served = current;
    this.#server.emit('connection', socket);
  }

  /**
   * Goes on in TLS with a node that was called and has agreed to it. Rejects where its certificate is required and does
   * not name it.
   */
  async begin(socket: Socket, node: NodeId): Promise<TLSSocket> {
    const secured = await connectTls(socket, this.#files.current);
    const problem = this.isRequired ? this.problem(secured, node) : undefined;
    // Whoever dialled ends the connection, with this as the reason.
    if (problem !== undefined) throw new Error(problem);
    return secured;
  }

  /** Why the certificate that was shown does not prove to be the node's. */
  problem(socket: TLSSocket, node: NodeId): string | undefined {
    return problemOf(socket, node, this.#nameOf(node));
  }

  /** Whether other files are in use than at the last call. */
  changed(): boolean {
    const { current } = this.#files;
    const isNew = current !== this.#seen;
    this.#seen = current;
    return isNew;
  }
}

/**
 * Whoever is refused is told why, which an alert of TLS would not say: so the certificate is judged later, by
 * `problem`.
 */
const ASK_FOR_CERTIFICATE = { requestCert: true, rejectUnauthorized: false, handshakeTimeout: HANDSHAKE_TIMEOUT };

function connectTls(socket: Duplex, { context }: Credentials): Promise<TLSSocket> {
  return new Promise((resolve, reject) => {
    // The certificate is judged later, by its node's name.
    const judgedLater = { rejectUnauthorized: false, checkServerIdentity: () => undefined };
    const secured = connect({ socket, secureContext: context, ...judgedLater });
    // The socket beneath is told, so that whoever looks after it hears of what becomes of TLS, too.
    secured.on('error', (error: Error) => socket.destroy(error));
    socket.once('close', () => reject(new Error('connection closed during the TLS handshake')));
    secured.once('secureConnect', () => resolve(secured));
  });
}

function problemOf(socket: TLSSocket, node: number, name: string): string | undefined {
  const certificate = socket.getPeerCertificate();
  const whose = `the certificate of node ${node}`;
  // An empty object where none was shown.
  if (!('subject' in certificate)) return `node ${node} presented no certificate`;
  if (!socket.authorized) {
    const code = String(socket.authorizationError);
    switch (code) {
      case 'CERT_HAS_EXPIRED':
        return `${whose}, or of its authority, has expired (valid to ${certificate.valid_to})`;
      case 'CERT_NOT_YET_VALID':
        return `${whose} is not valid before ${certificate.valid_from}: check the clocks`;
      case 'INVALID_PURPOSE':
        return `${whose} must be for servers and for clients (extendedKeyUsage serverAuth, clientAuth)`;
      default:
        return `${whose} is not from an authority in peer_tls.ca_file (${code})`;
    }
  }
  if (checkServerIdentity(name, certificate) === undefined) return undefined;
  const names = certificate.subjectaltname ?? 'no name (it has no subjectAltName)';
  return `${whose} is for ${names}, not for "${name}"`;
}

/** What other nodes will have against this node's own certificate, as far as their files are like these. */
export async function ownProblem(credentials: Credentials, node: number, name: string): Promise<string | undefined> {
  const [here, there] = duplexPair();
  const server = createServer({ ...credentials.options, ...ASK_FOR_CERTIFICATE });
  try {
    const accepted = new Promise<TLSSocket>((resolve, reject) => {
      server.once('secureConnection', resolve).once('tlsClientError', reject);
    });
    server.emit('connection', there);
    const [caller, called] = await Promise.all([connectTls(here, credentials), accepted]);
    return problemOf(caller, node, name) ?? problemOf(called, node, name);
  } finally {
    here.destroy();
    there.destroy();
  }
}
