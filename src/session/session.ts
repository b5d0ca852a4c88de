import type { Socket } from 'node:net';
import { DirectSocket } from '../runtime/direct-socket.ts';
import type { PgError } from '../runtime/errors.ts';
import { errorResponse } from '../wire/backend-messages.ts';
import { ProtocolViolation } from '../wire/codes.ts';
import type { BackendSocket } from './backend/backend-socket.ts';
import type { Backend } from './backend/backend.ts';
import { Engine, SERVER_GONE } from './engine.ts';
import type { EngineOptions } from './engine.ts';
import type { Reader } from './frontend/input-rounds.ts';

export interface SessionOptions extends Omit<EngineOptions, 'run'> {
  readonly backend: Backend<BackendSocket>;
  readonly onClose: () => void;
  /** Some input is about to be dealt with. */
  readonly onWork?: (() => void) | undefined;
  /** Some input was dealt with. */
  readonly onWorked: () => void;
}

/**
 * One client's connection and one to the local server, with the engine between them: sockets, backpressure and their
 * ends.
 */
export class Session implements Reader {
  readonly engine: Engine;
  readonly #client: Socket;
  readonly #backend: Backend<BackendSocket>;
  readonly #directClient: DirectSocket;
  readonly #options: SessionOptions;
  #clientGone = false;
  #closed = false;
  /** True while the client has not taken all that was written. */
  #clientFull = false;
  #isClientPaused = true;
  /** Nobody is read from now. */
  #isHeld = false;
  #draining: PgError | undefined;
  #lost: PgError | undefined;

  /** Both sockets are connected, and the client's is paused. */
  constructor(client: Socket, options: SessionOptions) {
    this.#client = client;
    this.#backend = options.backend;
    this.#directClient = new DirectSocket(client);
    this.#options = options;
    this.engine = new Engine({ ...options, run: (step) => this.#guard(step) });
  }

  /** `startup` goes to the server first; `rest` is what the client sent behind its own. */
  start(startup: Buffer, rest: Buffer): void {
    this.#listenToClient();
    this.#backend.socket.start(startup, {
      data: (chunk) => this.#fromServer(chunk),
      drain: () => this.#regulateClient(),
      close: () => this.#onServerGone(),
      stalled: () => this.#loseIfStalled(),
    });
    if (rest.length > 0) this.#fromClient(rest);
  }

  /** Ends the session with an error as soon as no transaction is open. */
  drain(error: PgError): void {
    this.#draining = error;
    this.#endIfDrained();
  }

  /** Ends it now with an error; first the client is told what became of a transaction that is being committed. */
  lose(error: PgError): void {
    this.#lost ??= error;
    this.#endIfLost();
  }

  /** Ends the session if its client reads nothing: its statement blocks another node and cannot be canceled. */
  #loseIfStalled(): void {
    const { conflict } = this.engine;
    if (this.#clientFull && conflict !== undefined) this.lose(conflict);
  }

  /** Ends it now; a transaction that is not being prepared is rolled back by PostgreSQL. */
  destroy(): void {
    if (this.#closed) return;
    this.#closed = true;
    // A transaction that is being prepared must be reported to its coordinator as lost.
    this.engine.serverClosed();
    this.#client.destroy();
    this.#backend.socket.destroy();
    this.#options.onClose();
  }

  hold(): void {
    this.#isHeld = true;
    this.#regulateClient();
    this.#backend.socket.pause();
  }

  release(): void {
    this.#isHeld = false;
    if (this.#closed) return;
    this.#regulateClient();
    this.#regulateServer();
  }

  #listenToClient(): void {
    const client = this.#client;
    this.#directClient.give((chunk) => this.#fromClient(chunk));
    client.on('drain', () => {
      this.#clientFull = false;
      this.#regulateServer();
    });
    // After an error 'close' follows: one place deals with the end of each side.
    client.on('error', () => undefined);
    client.on('end', () => this.#onClientGone());
    client.on('close', () => this.#onClientGone());
  }

  #fromClient(chunk: Buffer): void {
    this.#options.hooks.traffic.fromClients += chunk.length;
    this.#guard(() => this.engine.fromClient(chunk));
  }

  #fromServer(chunk: Buffer): void {
    this.#options.hooks.traffic.fromServer += chunk.length;
    this.#guard(() => this.engine.fromServer(chunk));
  }

  #guard(handle: () => void): void {
    if (this.#closed) return;
    this.#options.onWork?.();
    try {
      handle();
    } catch (error) {
      // The state of both connections is unknown, so neither side is sent anything more.
      const cause = error instanceof ProtocolViolation ? 'a protocol violation' : 'an internal error';
      this.#options.hooks.log.error({ err: error }, `session ended by ${cause}`);
      this.destroy();
      return;
    }
    this.#afterInput();
    this.#options.onWorked();
  }

  #afterInput(): void {
    if (this.#closed) return;
    if (!this.#backend.isLost) this.#backend.socket.write(this.engine.toServer);
    this.#writeClient();
    this.#regulateClient();
    if (this.#clientFull) this.#regulateServer();
    this.#endIfLost();
    this.#endWhenPossible();
    this.#endIfDrained();
  }

  #writeClient(): void {
    if (this.#clientGone) {
      this.engine.toClient.take();
      return;
    }
    if (this.engine.toClient.writeTo(this.#directClient)) return;
    this.#clientFull = true;
    this.#backend.socket.pause();
  }

  #regulateClient(): void {
    if (this.#clientGone) return;
    const pauses = this.#isHeld || this.#backend.socket.isFull || this.engine.congested;
    if (pauses === this.#isClientPaused) return;
    this.#isClientPaused = pauses;
    if (pauses) this.#client.pause();
    else this.#client.resume();
  }

  #regulateServer(): void {
    // All later commits of the node wait for a transaction that the session holds, whether or not its client reads.
    const isRead = this.#clientGone || !this.#clientFull || this.engine.held !== undefined;
    if (!this.#isHeld && isRead) this.#backend.socket.resume();
  }

  #onClientGone(): void {
    if (this.#clientGone || this.#closed) return;
    this.#clientGone = true;
    this.engine.clientClosed();
    if (this.#clientFull) this.#regulateServer();
    this.#endWhenPossible();
  }

  #onServerGone(): void {
    if (this.#backend.isLost || this.#closed) return;
    this.#backend.isLost = true;
    this.#guard(() => this.engine.serverClosed());
  }

  /** One side is gone: the other follows, unless the outcome of a transaction is still to come. */
  #endWhenPossible(): void {
    if (this.#closed || this.engine.committing) return;
    if (this.#clientGone) {
      this.#closed = true;
      this.#client.destroy();
      this.#backend.socket.end();
      this.#options.onClose();
    } else if (this.#backend.isLost) {
      const { serverSaidGoodbye, terminated, midMessage } = this.engine;
      if (!serverSaidGoodbye && !terminated && !midMessage) this.#client.write(errorResponse(SERVER_GONE));
      this.#closed = true;
      this.#client.destroySoon();
      this.#options.onClose();
    }
  }

  #endIfLost(): void {
    if (this.#lost === undefined || this.#closed || this.engine.committing) return;
    this.#closed = true;
    if (!this.#clientGone && !this.engine.midMessage) this.#client.write(errorResponse(this.#lost));
    this.#client.destroySoon();
    this.#backend.socket.destroy();
    this.#options.onClose();
  }

  #endIfDrained(): void {
    if (this.#draining === undefined || this.#closed || !this.engine.idle) return;
    this.#client.write(errorResponse(this.#draining));
    this.#closed = true;
    this.#client.destroySoon();
    this.#backend.socket.end();
    this.#options.onClose();
  }
}
