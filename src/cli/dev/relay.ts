import { connect, createServer } from 'node:net';
import type { Server, Socket } from 'node:net';

export interface Address {
  readonly host: string;
  readonly port: number;
}

/**
 * The faults that a relay injects. `forward` blocks traffic from the connecting side to the target, and `backward`
 * blocks the opposite direction.
 */
export interface Cut {
  readonly forward: boolean;
  readonly backward: boolean;
  /** Whether blocked connections, including new ones, are reset. Otherwise their traffic is only buffered. */
  readonly reset: boolean;
  /** The latency to add in each direction, in milliseconds. */
  readonly delay?: number;
}

export const OPEN: Cut = { forward: false, backward: false, reset: false };

/**
 * Forwards TCP connections to one target, and can simulate a network partition. While a direction is blocked, neither
 * data nor the closing or reset of a connection gets through. All of it is delivered when the direction is unblocked.
 *
 * The simulation differs from a real partition in two ways:
 * - A new connection succeeds, because the kernel completes the handshake. It then receives nothing.
 * - TCP's own timeouts do not expire, because the kernel acknowledges the buffered bytes.
 */
export class Relay {
  readonly #target: Address;
  readonly #server: Server;
  readonly #connections = new Set<RelayedConnection>();
  #cut: Cut = OPEN;

  constructor(target: Address) {
    this.#target = target;
    this.#server = createServer({ allowHalfOpen: true, pauseOnConnect: true, noDelay: true }, (socket) =>
      this.#accept(socket),
    );
  }

  async listen(at: Address): Promise<void> {
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(at.port, at.host, () => {
        this.#server.off('error', reject);
        resolve();
      });
    });
  }

  /** The port on which the relay listens, which the kernel chooses if port 0 was requested. */
  get port(): number {
    const address = this.#server.address();
    return typeof address === 'object' && address !== null ? address.port : 0;
  }

  get connections(): number {
    return this.#connections.size;
  }

  set(cut: Cut): void {
    this.#cut = cut;
    for (const connection of [...this.#connections]) connection.set(cut);
  }

  async close(): Promise<void> {
    const closed = new Promise<void>((resolve) => {
      this.#server.close(() => resolve());
    });
    for (const connection of [...this.#connections]) connection.destroy();
    await closed;
  }

  #accept(socket: Socket): void {
    const connection = new RelayedConnection(socket, this.#target, () => this.#connections.delete(connection));
    this.#connections.add(connection);
    connection.set(this.#cut);
  }
}

class RelayedConnection {
  readonly #client: Socket;
  readonly #target: Address;
  readonly #onClose: () => void;
  #server: Socket | undefined;
  #forward: Flow | undefined;
  #backward: Flow | undefined;

  constructor(client: Socket, target: Address, onClose: () => void) {
    this.#client = client;
    this.#target = target;
    this.#onClose = onClose;
    client.on('close', () => this.#closed());
    // `Flow` passes errors on to the other socket. This listener only prevents an error from crashing the process.
    client.on('error', () => undefined);
  }

  set(cut: Cut): void {
    const isBlocked = cut.forward || cut.backward;
    if (cut.reset && isBlocked) {
      reset(this.#client);
      if (this.#server !== undefined) reset(this.#server);
      return;
    }
    if (this.#server === undefined) {
      // Do not connect to the target while either direction is blocked, because a real TCP handshake needs both.
      if (isBlocked) return;
      this.#dial();
    }
    this.#forward?.set(cut.forward, cut.delay ?? 0);
    this.#backward?.set(cut.backward, cut.delay ?? 0);
  }

  destroy(): void {
    this.#client.destroy();
    this.#server?.destroy();
  }

  #dial(): void {
    const server = connect({ ...this.#target, allowHalfOpen: true, noDelay: true });
    this.#server = server;
    server.on('close', () => this.#closed());
    server.on('error', () => undefined);
    server.pause();
    this.#forward = new Flow(this.#client, server);
    this.#backward = new Flow(server, this.#client);
  }

  #closed(): void {
    if (this.#client.destroyed && this.#server?.destroyed !== false) this.#onClose();
  }
}

/**
 * Resets a connection, after waiting for any connect or half-close in progress. libuv refuses a reset during a
 * half-close. After such a refusal, Node.js would never close the socket, and the process could not exit.
 */
function reset(socket: Socket): void {
  if (socket.destroyed) return;
  const isHalfClosing = socket.writableEnded && socket.writableLength === 0 && !socket.writableFinished;
  if (socket.connecting) socket.once('connect', () => reset(socket));
  else if (isHalfClosing) socket.once('finish', () => reset(socket));
  else socket.resetAndDestroy();
}

/** Forwards one direction of a TCP connection, and can block or delay it. */
class Flow {
  readonly #from: Socket;
  readonly #to: Socket;
  readonly #inFlight: { readonly at: number; readonly bytes: Buffer | undefined }[] = [];
  #isBlocked = true;
  #broken = false;
  #delay = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(from: Socket, to: Socket) {
    this.#from = from;
    this.#to = to;
    from.on('data', (bytes: Buffer) => this.#receive(bytes));
    to.on('drain', () => this.#flow());
    // Cancel the timer, because a long delay would otherwise keep the process from exiting.
    to.on('close', () => clearTimeout(this.#timer));
    from.on('end', () => this.#receive(undefined));
    from.on('error', () => {
      this.#broken = true;
      this.#flow();
    });
  }

  set(isBlocked: boolean, delay: number): void {
    this.#isBlocked = isBlocked;
    this.#delay = delay;
    if (isBlocked) this.#from.pause();
    else this.#flow();
  }

  /**
   * Delivers or queues received bytes; undefined stands for the end of the stream. Bytes keep their order even if the
   * delay was reduced while earlier bytes were queued.
   */
  #receive(bytes: Buffer | undefined): void {
    if (this.#to.destroyed) return;
    if (this.#delay === 0 && this.#inFlight.length === 0) return this.#deliver(bytes);
    this.#inFlight.push({ at: performance.now() + this.#delay, bytes });
    this.#timer ??= setTimeout(() => this.#deliverDue(), this.#delay);
  }

  #deliverDue(): void {
    this.#timer = undefined;
    if (this.#isBlocked || this.#to.destroyed) return;
    let next = this.#inFlight.at(0);
    for (; next !== undefined && next.at <= performance.now(); next = this.#inFlight.at(0)) {
      this.#inFlight.shift();
      this.#deliver(next.bytes);
    }
    if (next !== undefined) this.#timer ??= setTimeout(() => this.#deliverDue(), next.at - performance.now());
  }

  #deliver(bytes: Buffer | undefined): void {
    if (this.#to.destroyed) return;
    if (bytes === undefined) this.#to.end();
    else if (!this.#to.write(bytes)) this.#from.pause();
  }

  #flow(): void {
    if (this.#isBlocked) return;
    if (this.#inFlight.length > 0) this.#deliverDue();
    if (this.#broken) reset(this.#to);
    else if (!this.#to.writableNeedDrain) this.#from.resume();
  }
}
