import { randomUUID } from 'node:crypto';
import net from 'node:net';
import { once } from 'node:events';
import { TLSSocket } from 'node:tls';
import { Packr } from 'msgpackr';
import { DirectSocket } from '../../runtime/direct-socket.ts';
import type { Logger } from '../../runtime/log.ts';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import { drained, tuneSocket, type KeepaliveSettings } from '../../runtime/sockets.ts';
import { FrameReader, FrameWriter, Unreadable } from './frames.ts';
import { greet, objection, receive, type DiallerTls, type Greeting, type Hello, type LinkKind } from './handshake.ts';
import { LinkTls, type LinkTlsOptions } from './link-tls.ts';
import type { BulkMessage, PeerMessage } from '../messages.ts';
import { SUPERSEDED, type PeerLogs, type ShownLog, type WentBack } from '../identity/peer-logs.ts';
import { assertReadable } from './readable.ts';

export interface Address {
  readonly host: string;
  readonly port: number;
}

export interface PeerLinksOptions {
  readonly self: NodeId;
  readonly cluster: string;
  /** Former names of the cluster. A node that calls under one is told to stop taking part. */
  readonly supersedes?: readonly string[] | undefined;
  readonly secret: string;
  readonly listen: Address;
  /** `add` puts more into it. */
  readonly peers: Map<NodeId, Address>;
  readonly keepalive: KeepaliveSettings;
  /** Without: everything travels in clear. */
  readonly tls?: LinkTlsOptions | undefined;
  /** Milliseconds of silence, heartbeats included, after which a connection is given up. */
  readonly silence: number;
  readonly log: Logger;
  readonly peerLogs: PeerLogs;
  /** This node's decision log as it is now. */
  readonly ownLog: () => ShownLog;
  onMessage(from: NodeId, message: PeerMessage): void;
  onBulk(from: NodeId, message: BulkMessage): void;
  /** This node's control link to the peer is up: messages can be sent. */
  onUp(peer: NodeId): void;
  onDown(peer: NodeId): void;
  /**
   * The peer's process has ended: its connections are closed, and its port refuses new ones. Repeated at each attempt
   * to connect. Silence is never reported so, and neither is a peer that this process has not reached yet.
   */
  onStopped(peer: NodeId): void;
  /** A peer remembers that this node's decision log had this entry, which it has not. */
  onWentBack(had: LogIndex, reason: string): void;
}

/** Above this many unsent bytes a peer is as good as gone; the link is dropped rather than memory filled. */
const MAX_BACKLOG = 128 * 1024 * 1024;
/** Milliseconds from one attempt to connect to the next. */
const RECONNECT_EVERY = 100;
/** Milliseconds from the end of a connection to the next attempt, in which a process that dies closes its port too. */
const RECONNECT_DELAY = 5;
const CONNECT_TIMEOUT = 2000;
/** Reasons of refusals kept for each address, so that nobody fills memory by inventing new ones. */
const MAX_REASONS = 20;

/** Milliseconds between two looks at whether certificates have changed. */
const LOOK_AT_FILES = 1000;

/** How what is sent to a peer is protected. */
export interface LinkProtection {
  readonly encrypted: boolean;
  /** What is wrong with the peer's certificate, where that is not required yet. */
  readonly problem: string | null;
}

/** Bytes of all peer links so far. */
interface PeerTraffic {
  sent: number;
  received: number;
  /** Those sent on control links, by their type. */
  readonly messages: Map<string, number>;
}

/** A control connection of a peer, and what the process at its other end calls itself. */
interface Caller {
  readonly socket: net.Socket;
  readonly run: string | undefined;
  readonly remote: string;
}

const IN_CLEAR: LinkProtection = { encrypted: false, problem: null };

interface OutgoingParts {
  readonly peer: NodeId;
  readonly kind: LinkKind;
  readonly run: string;
  readonly traffic: PeerTraffic;
  readonly tls: LinkTls | undefined;
  /** The link has been up, and the peer's port refuses connections now. */
  readonly onRefused?: () => void;
}

/** One direction of one link: this node dials, and only this node sends. */
class Outgoing {
  readonly #options: PeerLinksOptions;
  readonly #peer: NodeId;
  readonly #kind: LinkKind;
  readonly #run: string;
  readonly #traffic: PeerTraffic;
  readonly #tls: LinkTls | undefined;
  readonly #onRefused: (() => void) | undefined;
  #wasEverUp = false;
  #protection: LinkProtection = IN_CLEAR;
  #writer: FrameWriter | undefined;
  #socket: net.Socket | undefined;
  #packr = new Packr({ sequential: true });
  #retry: NodeJS.Timeout | undefined;
  #stopped = false;
  #lastFailure = '';

  constructor(options: PeerLinksOptions, { peer, kind, run, traffic, tls, onRefused }: OutgoingParts) {
    this.#onRefused = onRefused;
    this.#options = options;
    this.#tls = tls;
    this.#run = run;
    this.#traffic = traffic;
    this.#peer = peer;
    this.#kind = kind;
  }

  get up(): boolean {
    return this.#writer !== undefined;
  }

  /** Undefined while it is down. */
  get protection(): LinkProtection | undefined {
    return this.up ? this.#protection : undefined;
  }

  dial(): void {
    if (this.#stopped) return;
    const address = this.#options.peers.get(this.#peer);
    if (address === undefined) throw new Error(`node ${this.#peer} has no peer address`);
    const socket = net.connect({ host: address.host, port: address.port, noDelay: true });
    this.#socket = socket;
    const timer = setTimeout(() => socket.destroy(new Error('handshake timed out')), CONNECT_TIMEOUT);
    const nextAttempt = performance.now() + RECONNECT_EVERY;
    socket.once('close', () => {
      clearTimeout(timer);
      this.#onClosed(nextAttempt);
    });
    socket.on('error', (error) => {
      this.#report(error);
      if (this.#wasEverUp && !this.#stopped && isRefusal(error)) this.#onRefused?.();
    });
    socket.once('connect', () => {
      tuneSocket(socket, this.#options.keepalive);
      const { self, cluster, secret, ownLog } = this.#options;
      const hello = { cluster, node: self, to: this.#peer, kind: this.#kind, run: this.#run };
      greet(socket, secret, hello, ownLog, this.#diallerTls()).then(
        (greeting) => {
          clearTimeout(timer);
          this.#onReady(greeting);
        },
        (error: unknown) => socket.destroy(error as Error),
      );
    });
  }

  #diallerTls(): DiallerTls | undefined {
    const tls = this.#tls;
    return tls && { isRequired: tls.isRequired, begin: (socket) => tls.begin(socket, this.#peer) };
  }

  /** With TLS the socket is another one than was dialled. */
  #onReady(greeting: Greeting): void {
    const { socket } = greeting;
    if (this.#stopped || socket.destroyed) return;
    this.#protect(socket);
    // Reading on is how its end is noticed, too.
    objection(socket, this.#options.secret, greeting).then(
      ({ had, reason }) => {
        socket.destroy(new Error(reason));
        this.#options.onWentBack(had, reason);
      },
      // Of no effect when it has ended already.
      (error: unknown) => socket.destroy(error as Error),
    );
    this.#packr = new Packr({ sequential: true });
    this.#writer = new FrameWriter(socket);
    this.#lastFailure = '';
    this.#wasEverUp = true;
    if (this.#kind === 'control') this.#options.onUp(this.#peer);
  }

  #protect(socket: net.Socket): void {
    const before = this.#protection.problem;
    this.#protection = IN_CLEAR;
    if (!(socket instanceof TLSSocket)) return;
    this.#socket = socket;
    socket.on('error', (error: Error) => this.#report(error));
    const problem = this.#tls?.problem(socket, this.#peer) ?? null;
    this.#protection = { encrypted: true, problem };
    if (problem !== null && problem !== before)
      this.#options.log.warn(
        { peer: this.#peer },
        `peer link: ${problem}; it would be refused with peer_tls.mode require`,
      );
  }

  #onClosed(nextAttempt: number): void {
    const wasUp = this.#writer !== undefined;
    this.#writer = undefined;
    if (wasUp && this.#kind === 'control') this.#options.onDown(this.#peer);
    const delay = Math.max(RECONNECT_DELAY, nextAttempt - performance.now());
    if (!this.#stopped) this.#retry = setTimeout(() => this.dial(), delay);
  }

  /** A peer that stays away would fill the log with one line a tenth of a second: each failure is told once. */
  #report(error: NodeJS.ErrnoException): void {
    const { message, code } = error;
    if (message === this.#lastFailure) return;
    this.#lastFailure = message;
    // That a member has gone is logged as "peer link down".
    const isExpected = isRefusal(error) || (this.up && (code === 'ECONNRESET' || code === 'EPIPE'));
    this.#options.log[isExpected ? 'info' : 'warn']({ peer: this.#peer, kind: this.#kind }, `peer link: ${message}`);
  }

  send(message: PeerMessage | BulkMessage): boolean {
    const writer = this.#writer;
    if (writer === undefined) return false;
    if (writer.backlog > MAX_BACKLOG) {
      this.#socket?.destroy(new Error('peer does not read: the send buffer is full'));
      return false;
    }
    const body = this.#packr.pack(message);
    const { messages } = this.#traffic;
    this.#traffic.sent += body.length;
    if ('t' in message) messages.set(message.t, (messages.get(message.t) ?? 0) + 1);
    writer.send(body);
    return true;
  }

  sendNow(message: PeerMessage): void {
    if (this.send(message)) this.#writer?.flush();
  }

  /**
   * Sends and waits until the kernel has room again. False when the link is down, or broke meanwhile; never rejects for
   * that.
   */
  async sendAndDrain(message: BulkMessage): Promise<boolean> {
    if (!this.send(message)) return false;
    const socket = this.#socket;
    if (socket !== undefined && this.#writer?.flush() === false && !socket.destroyed) await drained(socket);
    return !(socket?.destroyed ?? true);
  }

  /** Cuts the connection; it is dialled again. */
  reset(reason: string): void {
    this.#socket?.destroy(new Error(reason));
  }

  stop(): void {
    this.#stopped = true;
    clearTimeout(this.#retry);
    this.#writer?.flush();
    this.#socket?.destroySoon();
  }
}

/**
 * The links between this proxy and its peers. Each node dials each other, so a link that works in one direction only
 * shows as such.
 */
export class PeerLinks {
  readonly #options: PeerLinksOptions;
  readonly #control = new Map<NodeId, Outgoing>();
  readonly #bulk = new Map<NodeId, Outgoing>();
  readonly #incoming = new Set<net.Socket>();
  /**
   * The control connection of each peer: a new one of the same process ends the one before, so that what was sent
   * earlier can't arrive later.
   */
  readonly #current = new Map<NodeId, Caller>();
  /** Why connections were refused of late, by where they came from. */
  readonly #refused = new Map<string, Set<string>>();
  readonly #server: net.Server;
  /** What this process calls itself. */
  readonly #run = randomUUID();
  readonly #tls: LinkTls | undefined;
  #looking: NodeJS.Timeout | undefined;
  readonly traffic: PeerTraffic = { sent: 0, received: 0, messages: new Map() };

  constructor(options: PeerLinksOptions) {
    this.#options = options;
    this.#tls =
      options.tls &&
      new LinkTls(
        options.tls,
        (socket) => this.#accept(socket),
        (remote, reason) => this.#reportRefused(remote, reason),
      );
    for (const peer of options.peers.keys()) if (peer !== options.self) this.#link(peer);
    this.#server = net.createServer({ noDelay: true }, (socket) => this.#accept(socket));
  }

  #link(peer: NodeId): Outgoing[] {
    const shared = { run: this.#run, traffic: this.traffic, tls: this.#tls, peer };
    const onRefused = (): void => {
      // A firewall can refuse one direction while the peer still sends in the other.
      if (this.#current.get(peer)?.socket.destroyed !== false) this.#options.onStopped(peer);
    };
    const control = new Outgoing(this.#options, { ...shared, kind: 'control', onRefused });
    const bulk = new Outgoing(this.#options, { ...shared, kind: 'bulk' });
    this.#control.set(peer, control);
    this.#bulk.set(peer, bulk);
    return [control, bulk];
  }

  /** A node that was not known when this began: it is dialled from now on, and let in. */
  add(peer: NodeId, address: Address): void {
    this.#options.peers.set(peer, address);
    for (const link of this.#link(peer)) link.dial();
  }

  /** Dials peers at the addresses that they have now, and shuts out those that are not listed. Gives the latter. */
  follow(nodes: readonly { readonly id: NodeId; readonly peer: Address }[]): NodeId[] {
    const gone = this.peers.filter((peer) => !nodes.some(({ id }) => id === peer));
    for (const peer of gone) {
      for (const links of [this.#control, this.#bulk]) {
        links.get(peer)?.stop();
        links.delete(peer);
      }
      this.#options.peers.delete(peer);
      this.#current.get(peer)?.socket.destroy();
    }
    for (const { id, peer } of nodes) this.#options.peers.set(id, peer);
    return gone;
  }

  get peers(): readonly NodeId[] {
    return [...this.#control.keys()];
  }

  /** Listens and dials. Rejects when the port cannot be had. */
  async start(): Promise<void> {
    const { host, port } = this.#options.listen;
    this.#server.listen({ host, port });
    await once(this.#server, 'listening');
    for (const link of [...this.#control.values(), ...this.#bulk.values()]) link.dial();
    if (this.#tls !== undefined) this.#looking = setInterval(() => this.#lookAtFiles(), LOOK_AT_FILES);
  }

  /**
   * Where certificates are not required yet, what was wrong with one shows until its link is made anew. Where they are,
   * links that are up have shown theirs.
   */
  #lookAtFiles(): void {
    if (this.#tls?.changed() !== true) return;
    this.#options.log.info('peer_tls: reloaded the changed certificates');
    if (this.#tls.isRequired) return;
    for (const link of [...this.#control.values(), ...this.#bulk.values()]) link.reset('certificates have changed');
    for (const socket of this.#incoming) socket.destroy();
  }

  send(to: NodeId, message: PeerMessage): boolean {
    return this.#control.get(to)?.send(message) ?? false;
  }

  broadcast(message: PeerMessage): void {
    for (const link of this.#control.values()) link.sendNow(message);
  }

  sendBulk(to: NodeId, message: BulkMessage): Promise<boolean> {
    return this.#bulk.get(to)?.sendAndDrain(message) ?? Promise.resolve(false);
  }

  isUp(peer: NodeId): boolean {
    return this.#control.get(peer)?.up ?? false;
  }

  /** Of the peers that this node has a connection to. */
  get protections(): readonly (LinkProtection & { readonly id: NodeId })[] {
    return [...this.#control].flatMap(([id, { protection }]) =>
      protection === undefined ? [] : [{ id, ...protection }],
    );
  }

  async stop(): Promise<void> {
    clearInterval(this.#looking);
    for (const link of [...this.#control.values(), ...this.#bulk.values()]) link.stop();
    const closed = once(this.#server, 'close');
    this.#server.close();
    for (const socket of this.#incoming) socket.destroy();
    await closed;
  }

  #accept(socket: net.Socket): void {
    this.#incoming.add(socket);
    const { log, secret, keepalive, silence, peerLogs } = this.#options;
    const timer = setTimeout(() => socket.destroy(), CONNECT_TIMEOUT);
    socket.once('close', () => {
      clearTimeout(timer);
      this.#incoming.delete(socket);
    });
    socket.on('error', (error) => log.debug({ error: error.message }, 'peer connection failed'));
    const remember = (hello: Hello) =>
      this.#isFenced(hello) ? () => this.#fence(hello) : peerLogs.remember(hello.node as NodeId);
    const tls = socket instanceof TLSSocket ? undefined : this.#tls;
    receive(socket, secret, (hello) => this.#refusal(hello, socket), remember, tls !== undefined).then(
      (caller) => {
        clearTimeout(timer);
        // It comes back here when it has done its TLS handshake.
        if (caller === undefined) return tls?.accept(socket);
        const { hello, log: shown } = caller;
        // Another one may have come in the meantime.
        const doubled = this.#doubled(hello);
        if (doubled !== undefined) {
          this.#reportRefused(socket.remoteAddress, doubled);
          socket.destroy();
          return;
        }
        this.#refused.delete(socket.remoteAddress ?? 'unknown');
        tuneSocket(socket, keepalive);
        if (hello.kind === 'control') {
          // Heartbeats come over this connection from now on, and over no other.
          if (shown !== undefined) peerLogs.met(hello.node as NodeId, shown);
          socket.setTimeout(silence, () => socket.destroy());
        }
        this.#read(socket, hello);
      },
      (error: unknown) => {
        // "pgmm check" and port monitors connect without a word.
        if (socket.bytesRead > 0) this.#reportRefused(socket.remoteAddress, (error as Error).message);
        socket.destroySoon();
      },
    );
  }

  /**
   * Whoever is refused comes again ten times a second: each reason is told once, until somebody from there is let in.
   */
  #reportRefused(address: string | undefined, reason: string): void {
    const remote = address ?? 'unknown';
    const told = this.#refused.get(remote) ?? new Set();
    if (told.has(reason)) return;
    if (told.size >= MAX_REASONS) told.clear();
    this.#refused.set(remote, told.add(reason));
    this.#options.log.warn({ remote }, `peer refused: ${reason}`);
  }

  #isFenced({ cluster }: Hello): boolean {
    return cluster !== this.#options.cluster && this.#options.supersedes?.includes(cluster) === true;
  }

  #fence({ node, cluster }: Hello): WentBack {
    const reason = `node ${node} of cluster "${cluster}" is fenced: "${this.#options.cluster}" has superseded it`;
    return { reason, had: SUPERSEDED };
  }

  #refusal(hello: Hello, socket: net.Socket): string | undefined {
    const { cluster, self, peers } = this.#options;
    // It is refused at the end of the handshake, with a proof that lets it act on the refusal.
    if (this.#isFenced(hello)) return undefined;
    if (hello.cluster !== cluster) return `this is cluster "${cluster}", not "${hello.cluster}"`;
    if (hello.to !== self) return `this is node ${self}, not node ${hello.to}`;
    if (hello.node === self || !peers.has(hello.node as NodeId))
      return `node ${hello.node} is not listed under "nodes" in the configuration`;
    return this.#unprotected(hello, socket) ?? this.#doubled(hello);
  }

  #unprotected({ node }: Hello, socket: net.Socket): string | undefined {
    if (this.#tls?.isRequired !== true) return undefined;
    if (socket instanceof TLSSocket) return this.#tls.problem(socket, node as NodeId);
    return `node ${this.#options.self} requires TLS (peer_tls.mode), which node ${node} does not use`;
  }

  /**
   * Two processes that run as one node, by mistake: a copied configuration, a clone of a machine. Whoever came first
   * stays until its connection ends, be it by silence. Both would vote, or each take the other's place again and again.
   */
  #doubled({ node, run }: Hello): string | undefined {
    const current = this.#current.get(node as NodeId);
    if (current === undefined || current.socket.destroyed) return undefined;
    if (run === undefined || current.run === undefined || run === current.run) return undefined;
    return `another process is already connected as node ${node} from ${current.remote}`;
  }

  #read(socket: net.Socket, hello: Hello): void {
    const from = hello.node as NodeId;
    if (hello.kind === 'control') {
      this.#current.get(from)?.socket.destroy();
      this.#current.set(from, { socket, run: hello.run, remote: socket.remoteAddress ?? 'unknown' });
    }
    const unpackr = new Packr({ sequential: true });
    const reader = new FrameReader((body) => {
      const message = unpack(unpackr, body);
      assertReadable(hello.kind, message);
      if (hello.kind === 'control') this.#options.onMessage(from, message as PeerMessage);
      else this.#options.onBulk(from, message as BulkMessage);
    });
    new DirectSocket(socket).give((chunk) => {
      this.traffic.received += chunk.length;
      try {
        reader.push(chunk);
      } catch (error) {
        // Of the connection only: what a message brings about, and must not be, ends the process.
        if (!(error instanceof Unreadable)) throw error;
        this.#options.log.warn({ peer: from, kind: hello.kind }, `peer connection ended: ${error.message}`);
        socket.destroy();
      }
    });
  }
}

/** A host name with several addresses has an error for each, and all of them must refuse. */
function isRefusal(error: NodeJS.ErrnoException): boolean {
  if (error instanceof AggregateError) return (error.errors as NodeJS.ErrnoException[]).every(isRefusal);
  return error.code === 'ECONNREFUSED';
}

function unpack(unpackr: Packr, body: Buffer): unknown {
  try {
    return unpackr.unpack(body);
  } catch (error) {
    throw new Unreadable(`could not read a message: ${(error as Error).message}`);
  }
}
