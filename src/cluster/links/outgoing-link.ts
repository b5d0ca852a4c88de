import net from 'node:net';
import { TLSSocket } from 'node:tls';
import { Packr } from 'msgpackr';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { drained, tuneSocket, type KeepaliveSettings } from '../../runtime/sockets.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { PeerLogs, PresentedLog } from '../identity/peer-logs.ts';
import type { BulkMessage, PeerMessage } from '../messages.ts';
import { FrameWriter } from './frames.ts';
import {
  greet,
  HANDSHAKE_TIMEOUT,
  readObjection,
  WrongSecret,
  type Greeting,
  type HandshakeFailure,
  type LinkKind,
} from './handshake.ts';
import type { LinkSecrets } from './link-secrets.ts';
import type { LinkTls } from './link-tls.ts';
import type { PeerTraffic } from './traffic.ts';

export interface Address {
  readonly host: string;
  readonly port: number;
}

export interface LinkProtection {
  readonly encrypted: boolean;
  /**
   * Why the peer's certificate is invalid. A link with an invalid certificate is allowed only if certificates are not
   * required.
   */
  readonly problem: string | null;
}

/** The options that all outgoing links of a process share. */
export interface OutgoingLinkOptions {
  readonly self: NodeId;
  readonly cluster: string;
  /** The random ID of this process. */
  readonly run: string;
  readonly secrets: LinkSecrets;
  /** The peers' addresses. They are looked up at each connection attempt, because a reload can change them. */
  readonly peers: ReadonlyMap<NodeId, Address>;
  readonly keepalive: KeepaliveSettings;
  readonly tls: LinkTls | undefined;
  /** Whether the cluster has reached SINCE_0_11, so that no link may be unencrypted. */
  readonly mustEncrypt: () => boolean;
  /** Returns the reason to refuse a peer whose release is too old. */
  readonly releaseRefusal: (peer: NodeId) => string | undefined;
  readonly traffic: PeerTraffic;
  readonly log: Logger;
  readonly ownLog: () => PresentedLog;
  readonly peerLogs: PeerLogs;
  onWentBack(had: LogIndex, reason: string): void;
}

interface LinkEvents {
  up(): void;
  down(): void;
  /** Called when the peer's port refuses a connection, provided that the link has been up before. */
  refused(): void;
}

/** Unsent bytes above which the connection is closed, so that a peer that does not read cannot exhaust memory. */
const MAX_BACKLOG = 128 * 1024 * 1024;
/** Milliseconds between two connection attempts. */
const RECONNECT_INTERVAL = 100;
/**
 * The minimum milliseconds from a disconnection to the next attempt. This gives an exiting peer time to close its port.
 */
const RECONNECT_DELAY = 5;

const UNENCRYPTED: LinkProtection = { encrypted: false, problem: null };

/** A connection on which this node sends to one peer. It reconnects until it is stopped. */
export class OutgoingLink {
  /** The last handshake that was answered but failed, with its monotonic time. Cleared when the link comes up. */
  failedHandshake: { readonly value: HandshakeFailure; readonly at: number } | undefined;
  readonly #options: OutgoingLinkOptions;
  readonly #peer: NodeId;
  readonly #kind: LinkKind;
  readonly #events: LinkEvents | undefined;
  #socket: net.Socket | undefined;
  /** Defined while the link is up. */
  #writer: FrameWriter | undefined;
  /**
   * The MessagePack encoder. It sends the field names of each kind of object only once, so each connection needs a new
   * encoder.
   */
  #packr = new Packr({ sequential: true });
  #protection: LinkProtection = UNENCRYPTED;
  #lastFailure = '';
  #wasEverUp = false;
  readonly #lifecycle = new Lifecycle();

  constructor(options: OutgoingLinkOptions, peer: NodeId, kind: LinkKind, events?: LinkEvents) {
    this.#options = options;
    this.#peer = peer;
    this.#kind = kind;
    this.#events = events;
  }

  get isUp(): boolean {
    return this.#writer !== undefined;
  }

  get protection(): LinkProtection | undefined {
    return this.isUp ? this.#protection : undefined;
  }

  connect(): void {
    if (this.#lifecycle.isStopped()) return;
    const address = this.#options.peers.get(this.#peer);
    if (address === undefined) throw new Error(`node ${this.#peer} has no peer address`);
    const socket = net.connect({ host: address.host, port: address.port, noDelay: true });
    this.#socket = socket;
    let timer: NodeJS.Timeout | undefined;
    const startTimer = (): void => {
      timer = setTimeout(() => socket.destroy(new Error('handshake timed out')), HANDSHAKE_TIMEOUT);
    };
    // The lookup of a name has the resolver's own timeout. A slow one that succeeds must still lead to a link.
    if (net.isIP(address.host) === 0) socket.once('lookup', () => socket.destroyed || startTimer());
    else startTimer();
    const nextAttempt = performance.now() + RECONNECT_INTERVAL;
    socket.once('close', () => {
      clearTimeout(timer);
      this.#onClosed(nextAttempt);
    });
    socket.on('error', (error) => {
      this.#logFailure(error);
      if (this.#wasEverUp && !this.#lifecycle.isStopped() && isRefusal(error)) this.#events?.refused();
    });
    socket.once('connect', () => {
      tuneSocket(socket, this.#options.keepalive);
      this.#handshake(socket).then(
        (greeting) => {
          clearTimeout(timer);
          this.#onAuthenticated(greeting);
        },
        (error: unknown) => {
          const value = error instanceof WrongSecret ? 'wrong-secret' : 'refused';
          if (socket.bytesRead > 0) this.failedHandshake = { value, at: performance.now() };
          socket.destroy(error as Error);
        },
      );
    });
  }

  /** Queues the message until the end of this event-loop iteration. Returns false if the link is down. */
  send(message: PeerMessage | BulkMessage): boolean {
    const writer = this.#writer;
    if (writer === undefined) return false;
    if (writer.backlog > MAX_BACKLOG) {
      this.reconnect('peer does not read: the send buffer is full');
      return false;
    }
    const body = this.#packr.pack(message);
    this.#options.traffic.countSent(message, body.length);
    writer.send(body);
    return true;
  }

  sendNow(message: PeerMessage): void {
    if (this.send(message)) this.#writer?.flush();
  }

  /** Sends with backpressure. Resolves to false if the link is down, or goes down before the socket has drained. */
  async sendAndDrain(message: BulkMessage): Promise<boolean> {
    if (!this.send(message)) return false;
    const socket = this.#socket;
    if (socket !== undefined && this.#writer?.flush() === false && !socket.destroyed) await drained(socket);
    return !(socket?.destroyed ?? true);
  }

  reconnect(reason: string): void {
    this.#socket?.destroy(new Error(reason));
  }

  stop(): void {
    this.#lifecycle.stop();
    this.#writer?.flush();
    if (this.isUp) this.#socket?.destroySoon();
    else this.#socket?.destroy();
  }

  async #handshake(socket: net.Socket): Promise<Greeting> {
    const { self, cluster, run, secrets, ownLog, peerLogs, releaseRefusal } = this.#options;
    const recorded = peerLogs.recordFor(this.#peer);
    const hello = { cluster, node: self, to: this.#peer, kind: this.#kind, run, recorded };
    const greeting = await greet(socket, secrets.keyring.accepted, hello, ownLog, this.#options);
    // This follows the handshake, so that the status shows a refused peer and not a silent one.
    const refusal = releaseRefusal(this.#peer);
    if (refusal !== undefined) throw new Error(refusal);
    return greeting;
  }

  #onAuthenticated(greeting: Greeting): void {
    const { socket } = greeting;
    if (this.#lifecycle.isStopped() || !this.#options.secrets.add(greeting)) return;
    if (socket instanceof TLSSocket) this.#useTls(socket);
    else this.#protection = UNENCRYPTED;
    // Listen for a report that this node's log has lost entries. This read also notices when the peer disconnects.
    readObjection(socket, greeting.secret, greeting).then(
      ({ had, reason }) => {
        socket.destroy(new Error(reason));
        this.#options.onWentBack(had, reason);
      },
      (error: unknown) => socket.destroy(error as Error),
    );
    this.#packr = new Packr({ sequential: true });
    this.#writer = new FrameWriter(socket);
    this.#lastFailure = '';
    this.#wasEverUp = true;
    this.failedHandshake = undefined;
    this.#events?.up();
  }

  #useTls(socket: TLSSocket): void {
    const { tls, log } = this.#options;
    this.#socket = socket;
    socket.on('error', (error: Error) => this.#logFailure(error));
    const problem = tls?.problem(socket, this.#peer) ?? null;
    if (problem !== null && problem !== this.#protection.problem)
      log.warn({ peer: this.#peer }, `peer link: ${problem}; it would be refused with peer_tls.mode require`);
    this.#protection = { encrypted: true, problem };
  }

  #onClosed(nextAttempt: number): void {
    const wasUp = this.isUp;
    this.#writer = undefined;
    if (wasUp) this.#events?.down();
    const delay = Math.max(RECONNECT_DELAY, nextAttempt - performance.now());
    this.#lifecycle.after(delay, () => this.connect());
  }

  /** Logs a repeated failure only once, because an absent peer causes ten failures a second. */
  #logFailure(error: NodeJS.ErrnoException): void {
    const { message, code } = error;
    if (message === this.#lastFailure) return;
    this.#lastFailure = message;
    // An absent peer needs no warning here, because the loss of a member is logged separately as "peer link down".
    const isExpected = isRefusal(error) || (this.isUp && (code === 'ECONNRESET' || code === 'EPIPE'));
    this.#options.log[isExpected ? 'info' : 'warn']({ peer: this.#peer, kind: this.#kind }, `peer link: ${message}`);
  }
}

/** Whether the connection was refused. If the host name has several addresses, all of them must have refused. */
function isRefusal(error: NodeJS.ErrnoException): boolean {
  if (error instanceof AggregateError) return (error.errors as NodeJS.ErrnoException[]).every(isRefusal);
  return error.code === 'ECONNREFUSED';
}
