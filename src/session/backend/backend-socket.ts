import type { Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { DirectSocket } from '../../runtime/direct-socket.ts';
import type { Outbox } from '../outbox.ts';
import { cancelOnServer } from './cancel.ts';
import type { ServerAddress } from './connect.ts';

/** Milliseconds between cancel requests for one statement. */
const CANCEL_INTERVAL = 20;
/** Milliseconds of unsuccessful cancel requests after which `BackendEvents.stalled` is called. */
const STALL_TIMEOUT = 1000;

/** The process ID and the secret key of BackendKeyData. */
export interface CancelKey {
  readonly pid: number;
  readonly key: Buffer;
}

export interface BackendEvents {
  /** Receives bytes from the backend. The buffer is reused as soon as the call returns. */
  readonly data: (chunk: Buffer) => void;
  readonly drain: () => void;
  readonly close: () => void;
  /** Called when cancel requests have no effect, as happens while the backend is blocked on sending its output. */
  readonly stalled: () => void;
}

/** The socket to one backend, and the connections that carry cancel requests for it. */
export class BackendSocket {
  /** True while the socket's write buffer is full (backpressure). */
  isFull = false;
  readonly #socket: Socket;
  readonly #direct: DirectSocket;
  readonly #address: ServerAddress;
  #events: BackendEvents | undefined;

  /** `socket` must already be connected to `address`. */
  constructor(socket: Socket, address: ServerAddress) {
    this.#socket = socket;
    this.#direct = new DirectSocket(socket);
    this.#address = address;
  }

  /** Sends the StartupMessage and begins to read. */
  start(startup: Buffer, events: BackendEvents): void {
    const socket = this.#socket;
    this.#events = events;
    socket.write(startup);
    this.#direct.readBorrowed(events.data);
    socket.on('drain', () => {
      this.isFull = false;
      events.drain();
    });
    // A 'close' event follows every error, and its handler reports the lost connection.
    socket.on('error', () => undefined);
    socket.on('close', events.close);
    socket.resume();
  }

  write(outbox: Outbox): void {
    if (!outbox.writeTo(this.#direct)) this.isFull = true;
  }

  pause(): void {
    this.#socket.pause();
  }

  resume(): void {
    this.#socket.resume();
  }

  /** Closes the connection once the pending bytes are sent. */
  end(): void {
    this.#socket.destroySoon();
  }

  destroy(): void {
    this.#socket.destroy();
  }

  /**
   * Sends cancel requests for as long as `needed` returns true. A single request is not enough, because the server
   * ignores a request that arrives before the statement starts. Calls `done` when no request is in flight any more.
   */
  cancelWhile(key: CancelKey | undefined, needed: () => boolean, done: () => void): void {
    const began = performance.now();
    const repeat = async (): Promise<void> => {
      while (key !== undefined && needed()) {
        if (performance.now() - began > STALL_TIMEOUT) this.#events?.stalled();
        await cancelOnServer(this.#address, key.pid, key.key);
        if (needed()) await sleep(CANCEL_INTERVAL);
      }
    };
    void repeat().finally(done);
  }
}
