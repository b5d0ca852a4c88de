import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { SignatureSecrets } from '../../catalog/signature.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Greeting, Hello } from './handshake.ts';

interface Connection {
  /** The two random values of the handshake, which identify the connection at both ends. */
  readonly id: string;
  readonly hello: Hello;
  readonly socket: Socket;
  /** The secrets that the other end has proved to know, in the handshake or later. */
  readonly proved: Set<string>;
}

/** Tracks the secrets that authenticate each peer connection, so that none outlives the last of its secrets. */
export class LinkSecrets {
  readonly keyring: Pick<SignatureSecrets, 'accepted' | 'known'>;
  readonly #onAdded: (() => void) | undefined;
  readonly #connections = new Set<Connection>();

  constructor(keyring: LinkSecrets['keyring'], onAdded?: () => void) {
    this.keyring = keyring;
    this.#onAdded = onAdded;
  }

  /** Registers a connection. Closes it and returns false if its secret was retired during the handshake. */
  add({ socket, hello, challenge, secret }: Greeting): boolean {
    if (!this.keyring.accepted.includes(secret)) socket.destroy();
    if (socket.destroyed) return false;
    const connection = { id: `${hello.nonce} ${challenge}`, hello, socket, proved: new Set([secret]) };
    this.#connections.add(connection);
    socket.once('close', () => this.#connections.delete(connection));
    this.#onAdded?.();
    return true;
  }

  idsOf(peer: NodeId): string[] {
    return this.#of(peer).map(({ id }) => id);
  }

  /** Returns the ID of the connection on which the peer's messages arrive, if it is open. */
  incomingId(peer: NodeId): string | undefined {
    return this.#incoming(peer)?.id;
  }

  /** Records that a peer that knows `secret` has listed these connections as its own. */
  prove(peer: NodeId, ids: readonly string[], secret: string): void {
    for (const { id, proved } of this.#of(peer)) if (ids.includes(id)) proved.add(secret);
  }

  closeUnproved(): void {
    for (const { socket, proved } of this.#connections)
      if (!this.keyring.accepted.some((secret) => proved.has(secret))) socket.destroy();
  }

  /** Closes the connections with programs before SINCE_0_11 that have no certificates. */
  closeUnencrypted(): void {
    for (const { socket } of this.#connections) if (!(socket instanceof TLSSocket)) socket.destroy();
  }

  #incoming(peer: NodeId): Connection | undefined {
    return this.#of(peer).findLast(({ hello }) => hello.node === peer && hello.kind === 'control');
  }

  #of(peer: NodeId): Connection[] {
    return [...this.#connections].filter(
      ({ hello, socket }) => (hello.node === peer || hello.to === peer) && !socket.destroyed,
    );
  }
}
