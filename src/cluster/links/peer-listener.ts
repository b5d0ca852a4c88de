import { once } from 'node:events';
import net from 'node:net';
import { TLSSocket } from 'node:tls';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { tuneSocket, type KeepaliveSettings } from '../../runtime/sockets.ts';
import { refuseStranger } from '../identity/met-logs.ts';
import {
  findOwnRegression,
  SUPERSEDED,
  type PeerLogs,
  type PresentedLog,
  type LogRegression,
} from '../identity/peer-logs.ts';
import type { CommandLinks } from './command-links.ts';
import {
  cannotEncrypt,
  COMMAND_HANDSHAKE_TIMEOUT,
  encrypts,
  HANDSHAKE_TIMEOUT,
  receive,
  type Hello,
} from './handshake.ts';
import type { IncomingLinks } from './incoming-links.ts';
import type { LinkSecrets } from './link-secrets.ts';
import type { LinkTls } from './link-tls.ts';

export interface PeerListenerOptions {
  readonly self: NodeId;
  readonly cluster: string;
  /** Former names of the cluster. A node that connects under one of them is fenced. */
  readonly supersedes?: readonly string[] | undefined;
  readonly secrets: LinkSecrets;
  readonly peers: Pick<ReadonlySet<NodeId>, 'has'>;
  readonly keepalive: KeepaliveSettings;
  readonly log: Logger;
  readonly peerLogs: PeerLogs;
  /** Returns the current state of this node's decision log. */
  readonly ownLog: () => PresentedLog;
  /** Called when a peer reports that this node's decision log has lost entries up to index `had`. */
  readonly onWentBack: (had: LogIndex, reason: string) => void;
  /** Called when a peer has connected that knows of no such loss. `last` is the end of the peer's own log. */
  readonly onLogConfirmed?: (peer: NodeId, log: PresentedLog) => void;
}

type Options = PeerListenerOptions & {
  readonly mustEncrypt: () => boolean;
  readonly metLogs: () => readonly string[] | undefined;
};

/**
 * The maximum number of refusal reasons remembered per address. A reason can quote the peer's input, so the set could
 * otherwise grow without bound.
 */
const MAX_REASONS = 20;

/** Listens on the peer port, and passes on the connections that authenticate as a node of this cluster. */
export class PeerListener {
  readonly #options: Options;
  readonly #tls: LinkTls | undefined;
  readonly #incoming: IncomingLinks;
  readonly #commands: CommandLinks;
  readonly #server = net.createServer({ noDelay: true }, (socket) => this.#onConnection(socket));
  readonly #sockets = new Set<net.Socket>();
  /** The refusal reasons already logged, by remote address. A successful handshake clears its address's entry. */
  readonly #loggedRefusals = new Map<string, Set<string>>();

  constructor(options: Options, tls: LinkTls | undefined, incoming: IncomingLinks, commands: CommandLinks) {
    this.#options = options;
    this.#tls = tls;
    this.#incoming = incoming;
    this.#commands = commands;
    tls?.onHandshake(
      (socket) => this.#onConnection(socket),
      (remote, reason) => this.#logRefusal(remote, reason),
    );
  }

  async listen(host: string, port: number): Promise<void> {
    await once(this.#server.listen({ host, port }), 'listening');
  }

  closeConnections(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  async stop(): Promise<void> {
    const closed = once(this.#server, 'close');
    this.#server.close();
    this.closeConnections();
    await closed;
  }

  /** Authenticates a new connection. If it switches to certificates, this runs again with the TLS socket. */
  #onConnection(socket: net.Socket): void {
    const { log, secrets } = this.#options;
    this.#sockets.add(socket);
    let timer = setTimeout(() => socket.destroy(), HANDSHAKE_TIMEOUT);
    const onHello = (hello: Hello): string | undefined => {
      if (hello.kind === 'command') {
        clearTimeout(timer);
        timer = setTimeout(() => socket.destroy(), COMMAND_HANDSHAKE_TIMEOUT);
      }
      return this.#refusal(hello, socket);
    };
    socket.once('close', () => {
      clearTimeout(timer);
      this.#sockets.delete(socket);
    });
    socket.on('error', (error) => log.debug({ error: error.message }, 'peer connection failed'));
    const logCheckFor = (hello: Hello) => this.#logCheckFor(hello);
    const tls = socket instanceof TLSSocket ? undefined : this.#tls;
    // A fenced node may have a former secret. Its handshake always ends with a refusal, so it gains no link.
    const secretsFor = (hello: Hello) => secrets.keyring[this.#isFenced(hello) ? 'known' : 'accepted'];
    receive(socket, secretsFor, onHello, logCheckFor, tls !== undefined).then(
      (peer) => {
        clearTimeout(timer);
        if (peer === undefined) tls?.accept(socket);
        else if (secrets.add(peer)) this.#onAuthenticated(peer.socket, peer.hello, peer.log);
      },
      (error: unknown) => {
        // Do not log connections that sent nothing, such as those of "pgmm check" and of port monitors.
        if (socket.bytesRead > 0) this.#logRefusal(socket.remoteAddress, (error as Error).message);
        socket.destroySoon();
      },
    );
  }

  #logCheckFor(hello: Hello): (presented: PresentedLog | undefined) => LogRegression | undefined {
    if (this.#isFenced(hello)) return () => this.#fence(hello);
    const { peerLogs, metLogs } = this.#options;
    const check = peerLogs.checkerFor(hello.node as NodeId);
    return (presented) => {
      // A regression comes first, because its report lets a node that was rolled back recover.
      const regression = check(presented);
      if (regression === undefined) refuseStranger(hello.node, metLogs(), presented);
      return regression;
    };
  }

  #onAuthenticated(socket: net.Socket, hello: Hello, peerLog: PresentedLog | undefined): void {
    const { keepalive, peerLogs } = this.#options;
    if (this.#isUnlisted(hello)) {
      const regression = this.#ownRegression(hello);
      if (regression !== undefined) this.#options.onWentBack(regression.had, regression.reason);
      socket.destroy();
      return;
    }
    // Check again, because another process may have connected with the same node ID during the handshake.
    const refusal = this.#duplicateRefusal(hello);
    if (refusal !== undefined) {
      this.#logRefusal(socket.remoteAddress, refusal);
      socket.destroy();
      return;
    }
    this.#loggedRefusals.delete(socket.remoteAddress ?? 'unknown');
    tuneSocket(socket, keepalive);
    // Record which decision log the peer has named in this handshake. Its later heartbeats can be attributed to that
    // log, because from now on they arrive only on this connection.
    if (hello.kind === 'control' && peerLog !== undefined) {
      peerLogs.onHandshake(hello.node as NodeId, peerLog);
      if (this.#ownRegression(hello) === undefined) this.#options.onLogConfirmed?.(hello.node as NodeId, peerLog);
    }
    if (hello.kind === 'command') this.#commands.accept(socket, hello.node as NodeId);
    else this.#incoming.add(socket, hello, hello.kind);
  }

  #refusal(hello: Hello, socket: net.Socket): string | undefined {
    const { cluster, self } = this.#options;
    // Let a fenced node finish the handshake. It then gets a signed refusal, which it can trust and act on.
    if (this.#isFenced(hello)) return undefined;
    if (hello.cluster !== cluster) return `this is cluster "${cluster}", not "${hello.cluster}"`;
    if (hello.to !== self) return `this is node ${self}, not node ${hello.to}`;
    if (this.#isUnlisted(hello))
      return this.#ownRegression(hello) === undefined
        ? `node ${hello.node} is not listed under "nodes" in the configuration`
        : undefined;
    const outdated = this.#incoming.releaseRefusal(hello.node as NodeId, hello);
    return outdated ?? this.#tlsRefusal(hello, socket) ?? this.#duplicateRefusal(hello);
  }

  #isUnlisted({ node, kind }: Hello): boolean {
    return node === this.#options.self ? kind !== 'command' : !this.#options.peers.has(node as NodeId);
  }

  /**
   * A machine that is restored to a time before the other nodes joined has a file and a log without them. It connects
   * to none, and would be a cluster by itself. Such a node may therefore authenticate to report that, but gains no link.
   */
  #ownRegression({ recorded }: Hello): LogRegression | undefined {
    return findOwnRegression(this.#options.self, recorded, this.#options.ownLog());
  }

  #tlsRefusal({ node, nonce }: Hello, socket: net.Socket): string | undefined {
    const { self, mustEncrypt } = this.#options;
    const required = this.#tls?.isRequired === true ? this.#tls : undefined;
    if (socket instanceof TLSSocket) return required?.problem(socket, node as NodeId);
    if (required !== undefined) return `node ${self} requires TLS (peer_tls.mode), which node ${node} does not use`;
    return !encrypts(nonce) && mustEncrypt() ? cannotEncrypt(node) : undefined;
  }

  /**
   * Refuses a second process that uses the ID of a connected node, as can happen after a configuration or a machine was
   * copied. Otherwise both processes would vote, or would keep displacing each other's connections.
   */
  #duplicateRefusal({ node, run }: Hello): string | undefined {
    const current = this.#incoming.controlOf(node as NodeId);
    if (run === undefined || current?.run === undefined || run === current.run) return undefined;
    return `another process is already connected as node ${node} from ${current.remote}`;
  }

  #isFenced({ cluster }: Hello): boolean {
    return cluster !== this.#options.cluster && this.#options.supersedes?.includes(cluster) === true;
  }

  #fence({ node, cluster }: Hello): LogRegression {
    const reason = `node ${node} of cluster "${cluster}" is fenced: "${this.#options.cluster}" has superseded it`;
    return { reason, had: SUPERSEDED };
  }

  /** Logs each reason only once, because a refused peer retries ten times a second. */
  #logRefusal(address: string | undefined, reason: string): void {
    const remote = address ?? 'unknown';
    const logged = this.#loggedRefusals.get(remote) ?? new Set();
    if (logged.has(reason)) return;
    if (logged.size >= MAX_REASONS) logged.clear();
    this.#loggedRefusals.set(remote, logged.add(reason));
    this.#options.log.warn({ remote }, `peer refused: ${reason}`);
  }
}
