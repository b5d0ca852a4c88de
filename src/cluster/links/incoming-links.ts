import type { Socket } from 'node:net';
import { Packr } from 'msgpackr';
import { DirectSocket } from '../../runtime/direct-socket.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { tooOld } from '../../runtime/oldest-release.ts';
import { OLDEST_SECURITY_LEVEL, type BulkMessage, type PeerMessage } from '../messages.ts';
import { FrameReader, Unreadable } from './frames.ts';
import type { Hello, LinkKind } from './handshake.ts';
import { assertReadable } from './readable.ts';
import type { PeerTraffic } from './traffic.ts';

export interface IncomingLinksOptions {
  /** Milliseconds without a message or heartbeat after which a control connection is closed. */
  readonly silence: number;
  readonly log: Logger;
  onMessage(from: NodeId, message: PeerMessage): void;
  onBulk(from: NodeId, message: BulkMessage): void;
}

interface ControlConnection {
  readonly socket: Socket;
  /** The random ID of the peer's process. */
  readonly run: string | undefined;
  readonly remote: string;
}

/** Delivers the messages that peers send on authenticated connections. */
export class IncomingLinks {
  readonly #options: IncomingLinksOptions;
  readonly #traffic: PeerTraffic;
  readonly #control = new Map<NodeId, ControlConnection>();
  /** The ID of each peer's process whose heartbeat has shown a release before 0.10, as no handshake does. */
  readonly #outdated = new Map<NodeId, string | undefined>();
  readonly #onOutdated: (peer: NodeId, reason: string) => void;

  constructor(options: IncomingLinksOptions, traffic: PeerTraffic, onOutdated: (peer: NodeId, reason: string) => void) {
    this.#options = options;
    this.#traffic = traffic;
    this.#onOutdated = onOutdated;
  }

  add(socket: Socket, { node, run }: Hello, kind: LinkKind): void {
    const peer = node as NodeId;
    if (kind === 'control') {
      socket.setTimeout(this.#options.silence, () => socket.destroy());
      // Close the peer's previous connection, so that its messages cannot arrive after those on the new one.
      this.closeControl(peer);
      this.#control.set(peer, { socket, run, remote: socket.remoteAddress ?? 'unknown' });
      if (this.#outdated.get(peer) !== run) this.#outdated.delete(peer);
    }
    this.#read(socket, peer, kind, run);
  }

  /** Returns the reason to refuse a peer whose release is too old, unless `hello` comes from another process. */
  releaseRefusal(peer: NodeId, hello?: Hello): string | undefined {
    const isSameProcess = hello === undefined || hello.run === this.#outdated.get(peer);
    return this.#outdated.has(peer) && isSameProcess ? tooOld(`node ${peer}`) : undefined;
  }

  /** Returns the peer's control connection, if it is open. */
  controlOf(peer: NodeId): Omit<ControlConnection, 'socket'> | undefined {
    const connection = this.#control.get(peer);
    return connection?.socket.destroyed === false ? connection : undefined;
  }

  closeControl(peer: NodeId): void {
    this.#control.get(peer)?.socket.destroy();
  }

  #read(socket: Socket, peer: NodeId, kind: LinkKind, run: string | undefined): void {
    const unpackr = new Packr({ sequential: true });
    const reader = new FrameReader((body) => {
      const message = unpack(unpackr, body);
      if (isOutdatedHeartbeat(message)) this.#refuse(peer, run);
      assertReadable(kind, message);
      if (kind === 'control') this.#options.onMessage(peer, message as PeerMessage);
      else this.#options.onBulk(peer, message as BulkMessage);
    });
    new DirectSocket(socket).readOwned((chunk) => {
      this.#traffic.countReceived(chunk.length);
      try {
        reader.push(chunk);
      } catch (error) {
        // An error from a message's handler, such as a failed assertion, must end the process.
        if (!(error instanceof Unreadable)) throw error;
        this.#options.log.warn({ peer, kind }, `peer connection ended: ${error.message}`);
        socket.destroy();
      }
    });
  }

  #refuse(peer: NodeId, run: string | undefined): never {
    const reason = tooOld(`node ${peer}`);
    this.#outdated.set(peer, run);
    this.#onOutdated(peer, reason);
    throw new Unreadable(reason);
  }
}

/** The message has not been validated, because the heartbeats of such releases lack required fields. */
function isOutdatedHeartbeat(message: unknown): boolean {
  const { t, clock, security = 0 } = (message ?? {}) as Partial<Record<string, unknown>>;
  return t === 'beat' && typeof clock === 'number' && typeof security === 'number' && security < OLDEST_SECURITY_LEVEL;
}

function unpack(unpackr: Packr, body: Buffer): unknown {
  try {
    return unpackr.unpack(body);
  } catch (error) {
    throw new Unreadable(`could not read a message: ${(error as Error).message}`);
  }
}
