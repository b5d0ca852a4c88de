import type { Socket } from 'node:net';
import { DirectSocket } from '../runtime/direct-socket.ts';
import type { PgError } from '../runtime/errors.ts';
import { errorResponse } from '../wire/backend-messages.ts';
import { ProtocolViolation } from '../wire/codes.ts';
import { Engine, SERVER_GONE } from './engine.ts';
import type { EngineOptions } from './engine.ts';
import type { Reader } from './frontend/input-rounds.ts';

export interface SessionOptions extends Omit<EngineOptions, 'run' | 'dropServer'> {
  readonly onClose: () => void;
  /** Some input is about to be dealt with. */
  readonly onWork?: (() => void) | undefined;
  /** Some input was dealt with. */
  readonly onWorked: () => void;
}

/** One client's connection and one to the local server, with the engine between them: sockets, backpressure and their ends. */
export class Session implements Reader {
  readonly engine: Engine;
  readonly #client: Socket;
  readonly #server: Socket;
  readonly #directClient: DirectSocket;
  readonly #directServer: DirectSocket;
  readonly #options: SessionOptions;
  #clientGone = false;
  #serverGone = false;
  #closed = false;
  /** A write that the other side has not taken yet. */
  #clientFull = false;
  #serverFull = false;
  #isClientPaused = true;
  /** Nobody is read from now. */
  #isHeld = false;
  #draining: PgError | undefined;
  #lost: PgError | undefined;

  /** Both sockets are connected, and the client's is paused. */
  constructor(client: Socket, server: Socket, options: SessionOptions) {
    this.#client = client;
    this.#server = server;
    this.#directClient = new DirectSocket(client);
    this.#directServer = new DirectSocket(server);
    this.#options = options;
    this.engine = new Engine({
      ...options,
      run: (step) => this.#guard(step),
      dropServer: () => this.#server.destroy(),
    });
  }

  /** `startup` goes to the server first; `rest` is what the client sent behind its own. */
  start(startup: Buffer, rest: Buffer): void {
    this.#server.write(startup);
    this.#listen();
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

  /** Ends it now if its client reads nothing: its statement is in the way of another node and can't be cancelled. */
  loseIfStalled(): void {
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
    this.#server.destroy();
    this.#options.onClose();
  }

  hold(): void {
    this.#isHeld = true;
    this.#regulateClient();
    this.#server.pause();
  }

  release(): void {
    this.#isHeld = false;
    if (this.#closed) return;
    this.#regulateClient();
    this.#regulateServer();
  }

  #listen(): void {
    const client = this.#client;
    const server = this.#server;
    this.#directClient.give((chunk) => this.#fromClient(chunk));
    client.on('drain', () => {
      this.#clientFull = false;
      this.#regulateServer();
    });
    // After an error 'close' follows: one place deals with the end of each side.
    client.on('error', () => undefined);
    client.on('end', () => this.#onClientGone());
    client.on('close', () => this.#onClientGone());
    this.#directServer.lend((chunk) => this.#fromServer(chunk));
    server.on('drain', () => {
      this.#serverFull = false;
      this.#regulateClient();
    });
    server.on('error', () => undefined);
    server.on('close', () => this.#onServerGone());
    server.resume();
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
    if (!this.#serverGone && !this.engine.toServer.writeTo(this.#directServer)) this.#serverFull = true;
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
    this.#server.pause();
  }

  #regulateClient(): void {
    if (this.#clientGone) return;
    const pauses = this.#isHeld || this.#serverFull || this.engine.congested;
    if (pauses === this.#isClientPaused) return;
    this.#isClientPaused = pauses;
    if (pauses) this.#client.pause();
    else this.#client.resume();
  }

  #regulateServer(): void {
    // All later commits of the node wait for a transaction that the session holds, whether or not its client reads.
    const isRead = this.#clientGone || !this.#clientFull || this.engine.held !== undefined;
    if (!this.#isHeld && isRead) this.#server.resume();
  }

  #onClientGone(): void {
    if (this.#clientGone || this.#closed) return;
    this.#clientGone = true;
    this.engine.clientClosed();
    if (this.#clientFull) this.#regulateServer();
    this.#endWhenPossible();
  }

  #onServerGone(): void {
    if (this.#serverGone || this.#closed) return;
    this.#serverGone = true;
    this.#guard(() => this.engine.serverClosed());
  }

  /** One side is gone: the other follows, unless the outcome of a transaction is still to come. */
  #endWhenPossible(): void {
    if (this.#closed || this.engine.committing) return;
    if (this.#clientGone) {
      this.#closed = true;
      this.#client.destroy();
      this.#server.destroySoon();
      this.#options.onClose();
    } else if (this.#serverGone) {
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
    this.#server.destroy();
    this.#options.onClose();
  }

  #endIfDrained(): void {
    if (this.#draining === undefined || this.#closed || !this.engine.idle) return;
    this.#client.write(errorResponse(this.#draining));
    this.#closed = true;
    this.#client.destroySoon();
    this.#server.destroySoon();
    this.#options.onClose();
  }
}
