import type { Socket } from 'node:net';
import { routerMessage, STATUS_INTERVAL, type RoutingStatus } from '../../wire/router-messages.ts';

/** A stream needs no login, so it ends after this many milliseconds, like any other connection without one. */
const LIFETIME = 60_000;

/** Sends this node's status to routers at short intervals. A router treats a silent node as lost. */
export class StatusStreams {
  readonly #read: () => RoutingStatus;
  /** The time at which each stream ends. */
  readonly #sockets = new Map<Socket, number>();
  #timer: NodeJS.Timeout | undefined;

  constructor(read: () => RoutingStatus) {
    this.#read = read;
  }

  add(socket: Socket): void {
    this.#sockets.set(socket, performance.now() + LIFETIME);
    socket.resume().write(this.#message());
    this.#timer ??= setInterval(() => this.#send(), STATUS_INTERVAL).unref();
  }

  close(): void {
    for (const socket of this.#sockets.keys()) socket.destroy();
    this.#sockets.clear();
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #message(): Buffer {
    return routerMessage({ t: 'status', status: this.#read() });
  }

  #send(): void {
    const message = this.#message();
    for (const [socket, end] of this.#sockets)
      if (!socket.writable || performance.now() > end || !socket.write(message)) this.#sockets.delete(socket.destroy());
    if (this.#sockets.size === 0) this.close();
  }
}
