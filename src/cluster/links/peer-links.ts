import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { SINCE_0_11 } from '../../commit/core/protocol-version.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { BulkMessage, PeerMessage } from '../messages.ts';
import { CommandLinks } from './command-links.ts';
import type { LinkKind } from './handshake.ts';
import { IncomingLinks, type IncomingLinksOptions } from './incoming-links.ts';
import { LinkTls, type LinkTlsOptions } from './link-tls.ts';
import { OutgoingLink, type Address, type LinkProtection, type OutgoingLinkOptions } from './outgoing-link.ts';
import { PeerListener, type PeerListenerOptions } from './peer-listener.ts';
import { PeerTraffic } from './traffic.ts';

export type { Address, LinkProtection };

export interface PeerLinksOptions extends PeerListenerOptions, IncomingLinksOptions {
  readonly listen: Address;
  /** The address of each node. `PeerLinks.add` and `PeerLinks.updatePeers` modify this map. */
  readonly peers: Map<NodeId, Address>;
  readonly tls?: LinkTlsOptions | undefined;
  /** Returns the protocol version that the cluster has reached. Without it, links may be unencrypted. */
  readonly version?: () => number;
  /** Called when this node has connected to the peer, and can send messages to it. */
  onUp(peer: NodeId): void;
  onDown(peer: NodeId): void;
  /**
   * Reports that the peer's process has ended: its connections are closed, and its port refuses new ones. Called for
   * each refused connection attempt, unless this process has never reached the peer. A timeout does not count.
   */
  onStopped(peer: NodeId): void;
}

/** Milliseconds between two checks whether the certificate files or the cluster's version have changed. */
const CHECK_INTERVAL = 1000;

/**
 * The links between this proxy and its peers. A node sends only on connections that it has opened, and receives only on
 * those that it has accepted, so a network failure in one direction is visible as such.
 */
export class PeerLinks {
  readonly traffic = new PeerTraffic();
  readonly commands: CommandLinks;
  /** Returns the names by which peers recognize this node's cluster; see cluster/identity/met-logs.ts. */
  metLogs: () => readonly string[] | undefined = () => undefined;
  readonly #options: PeerLinksOptions;
  readonly #outgoingOptions: OutgoingLinkOptions;
  readonly #outgoing = new Map<NodeId, Readonly<Record<LinkKind, OutgoingLink>>>();
  readonly #incoming: IncomingLinks;
  readonly #listener: PeerListener;
  readonly #tls: LinkTls | undefined;
  #checkTimer: NodeJS.Timeout | undefined;

  constructor(options: PeerLinksOptions) {
    this.#options = options;
    this.#tls = options.tls && new LinkTls(options.tls);
    this.#incoming = new IncomingLinks(options, this.traffic, (peer, reason) => {
      for (const link of this.#linksTo([peer])) link.reconnect(reason);
    });
    const mustEncrypt = (): boolean => (options.version?.() ?? 0) >= SINCE_0_11;
    const metLogs = () => this.metLogs();
    const ownLog = () => ({ ...options.ownLog(), met: metLogs() });
    this.#outgoingOptions = {
      ...options,
      ownLog,
      run: randomUUID(),
      tls: this.#tls,
      mustEncrypt,
      releaseRefusal: (peer) => this.#incoming.releaseRefusal(peer),
      traffic: this.traffic,
    };
    this.commands = new CommandLinks(this.#outgoingOptions);
    this.#listener = new PeerListener({ ...options, mustEncrypt, metLogs }, this.#tls, this.#incoming, this.commands);
    for (const peer of options.peers.keys()) if (peer !== options.self) this.#createLinks(peer);
  }

  /** Listens, and begins to connect to the peers. Rejects if the port cannot be bound. */
  async start(): Promise<void> {
    const { host, port } = this.#options.listen;
    await this.#listener.listen(host, port);
    for (const link of this.#linksTo(this.peers)) link.connect();
    this.#checkTimer = setInterval(() => {
      if (this.#outgoingOptions.mustEncrypt()) this.#options.secrets.closeUnencrypted();
      this.#checkCertificates();
    }, CHECK_INTERVAL);
  }

  async stop(): Promise<void> {
    clearInterval(this.#checkTimer);
    for (const link of this.#linksTo(this.peers)) link.stop();
    await this.#listener.stop();
  }

  /** Connects to a new node, and accepts its connections from now on. */
  add(peer: NodeId, address: Address): void {
    this.#options.peers.set(peer, address);
    this.#createLinks(peer);
    for (const link of this.#linksTo([peer])) link.connect();
  }

  /** Updates the addresses of the listed nodes. Disconnects and forgets all unlisted peers, and returns their IDs. */
  updatePeers(nodes: readonly { readonly id: NodeId; readonly peer: Address }[]): NodeId[] {
    const removed = this.peers.filter((peer) => !nodes.some(({ id }) => id === peer));
    for (const link of this.#linksTo(removed)) link.stop();
    for (const peer of removed) {
      this.#outgoing.delete(peer);
      this.#options.peers.delete(peer);
      this.#incoming.closeControl(peer);
    }
    for (const { id, peer } of nodes) {
      const hasMoved = !isDeepStrictEqual(peer, this.#options.peers.get(id));
      this.#options.peers.set(id, peer);
      // An attempt may still be waiting for the lookup of the former name.
      if (hasMoved) for (const link of this.#linksTo([id])) if (!link.isUp) link.reconnect('the address has changed');
    }
    return removed;
  }

  send(to: NodeId, message: PeerMessage): boolean {
    return this.#outgoing.get(to)?.control.send(message) ?? false;
  }

  broadcast(message: PeerMessage): void {
    for (const { control } of this.#outgoing.values()) control.sendNow(message);
  }

  sendBulk(to: NodeId, message: BulkMessage): Promise<boolean> {
    return this.#outgoing.get(to)?.bulk.sendAndDrain(message) ?? Promise.resolve(false);
  }

  get peers(): readonly NodeId[] {
    return [...this.#outgoing.keys()];
  }

  isUp(peer: NodeId): boolean {
    return this.#outgoing.get(peer)?.control.isUp ?? false;
  }

  /** Only connections to the peer's configured address count, because any host can connect under a node's ID. */
  failedHandshake(peer: NodeId): OutgoingLink['failedHandshake'] {
    return this.#outgoing.get(peer)?.control.failedHandshake;
  }

  /** For each connected peer, whether the link to it is encrypted, and any problem with its certificate. */
  get protections(): readonly (LinkProtection & { readonly id: NodeId })[] {
    return [...this.#outgoing].flatMap(([id, { control }]) =>
      control.protection === undefined ? [] : [{ id, ...control.protection }],
    );
  }

  #createLinks(peer: NodeId): void {
    const control = new OutgoingLink(this.#outgoingOptions, peer, 'control', {
      up: () => this.#options.onUp(peer),
      down: () => this.#options.onDown(peer),
      refused: () => {
        // The peer counts as stopped only if its connection to this node is closed too, because a firewall can refuse
        // just one direction.
        if (this.#incoming.controlOf(peer) === undefined) this.#options.onStopped(peer);
      },
    });
    this.#outgoing.set(peer, { control, bulk: new OutgoingLink(this.#outgoingOptions, peer, 'bulk') });
  }

  #linksTo(peers: readonly NodeId[]): OutgoingLink[] {
    return peers.flatMap((peer) => this.#outgoing.get(peer) ?? []).flatMap(({ control, bulk }) => [control, bulk]);
  }

  #checkCertificates(): void {
    if (this.#tls?.changed() !== true) return;
    this.#options.log.info('peer_tls: reloaded the changed certificates');
    if (this.#tls.isRequired) return;
    // With optional TLS, a link may be up despite an invalid certificate. Reconnect all links, or the status would keep
    // showing a problem that the new certificates have fixed.
    for (const link of this.#linksTo(this.peers)) link.reconnect('certificates have changed');
    this.#listener.closeConnections();
  }
}
