import type { Socket } from 'node:net';
import { DirectSocket } from '../runtime/direct-socket.ts';
import type { PgError } from '../runtime/errors.ts';
import { errorResponse } from '../wire/backend-messages.ts';
import { MessageTooLong, ProtocolViolation } from '../wire/codes.ts';
import { MESSAGE_TOO_LONG } from './access/limits.ts';
import type { BackendSocket } from './backend/backend-socket.ts';
import type { Backend } from './backend/backend.ts';
import { Engine, SERVER_LOST } from './engine.ts';
import type { EngineOptions } from './engine.ts';
import type { Reader } from './frontend/input-throttle.ts';
import { TimeSlice } from './time-slice.ts';

export interface SessionOptions extends Omit<EngineOptions, 'run' | 'slice'> {
  readonly backend: Backend<BackendSocket>;
  readonly onClose: () => void;
  /** Called before the session handles an event. */
  readonly onWork?: (() => void) | undefined;
  /** Called after the session has handled an event. */
  readonly onWorked: () => void;
}

/** Connects an `Engine` to the sockets of client and backend. Handles backpressure and disconnects. */
export class Session implements Reader {
  readonly engine: Engine;
  readonly #client: Socket;
  readonly #backend: Backend<BackendSocket>;
  readonly #directClient: DirectSocket;
  readonly #options: SessionOptions;
  #isClientClosed = false;
  #closed = false;
  /** True while the write buffer of the client's socket is full (backpressure). */
  #clientFull = false;
  #isClientPaused = true;
  /** True while the proxy throttles this session's input, and so reads from neither socket. */
  #isThrottled = false;
  /** True while the backend's socket is paused because the engine holds back a reply. */
  #heldReply = false;
  #draining: PgError | undefined;
  #terminationError: PgError | undefined;

  /** Both sockets must be connected, and the client's socket must be paused. */
  constructor(client: Socket, options: SessionOptions) {
    this.#client = client;
    this.#backend = options.backend;
    this.#directClient = new DirectSocket(client);
    this.#options = options;
    const slice = new TimeSlice(() => this.engine.wake());
    this.engine = new Engine({ ...options, slice, run: (step) => this.#handleEvent(step) });
  }

  /**
   * Sends `startup` to the server and begins to read. `rest` is the input that followed the client's StartupMessage.
   */
  start(startup: Buffer, rest: Buffer): void {
    this.#listenToClient();
    this.#backend.socket.start(startup, {
      data: (chunk) => this.#fromServer(chunk),
      drain: () => this.#regulateClient(),
      close: () => this.#onServerClosed(),
      stalled: () => this.#terminateIfStalled(),
    });
    if (rest.length > 0) this.#fromClient(rest);
  }

  /** Ends the session with an error as soon as no transaction is open. Undefined cancels that. */
  drain(error: PgError | undefined): void {
    this.#draining = error;
    this.#endIfDrained();
  }

  /** Ends the session with an error. If a commit is in progress, the client gets its outcome first. */
  terminate(error: PgError): void {
    this.#terminationError ??= error;
    this.#endIfTerminated();
  }

  /**
   * Ends the session if it has lost a conflict while its client is not reading. The backend is then blocked on output
   * and ignores cancel requests, so its locks would keep blocking the other node's transaction.
   */
  #terminateIfStalled(): void {
    const { conflict } = this.engine;
    if (this.#clientFull && conflict !== undefined) this.terminate(conflict);
  }

  /**
   * Closes both connections at once. PostgreSQL rolls back an open transaction, unless it is already being prepared.
   */
  destroy(): void {
    if (this.#closed) return;
    this.#closed = true;
    // If PREPARE TRANSACTION is in progress, the coordinator must learn that the connection is lost.
    this.engine.serverClosed();
    this.#client.destroy();
    this.#backend.socket.destroy();
    this.#options.onClose();
  }

  hold(): void {
    this.#isThrottled = true;
    this.#regulateClient();
    this.#backend.socket.pause();
  }

  release(): void {
    this.#isThrottled = false;
    if (this.#closed) return;
    this.#regulateClient();
    this.#regulateServer();
  }

  #listenToClient(): void {
    const client = this.#client;
    this.#directClient.readOwned((chunk) => this.#fromClient(chunk));
    client.on('drain', () => {
      this.#clientFull = false;
      this.#regulateServer();
    });
    // A 'close' event follows every error, and its handler ends the session.
    client.on('error', () => undefined);
    client.on('end', () => this.#onClientClosed());
    client.on('close', () => this.#onClientClosed());
  }

  #fromClient(chunk: Buffer): void {
    this.#options.hooks.traffic.fromClients += chunk.length;
    this.#handleEvent(() => this.engine.fromClient(chunk));
  }

  #fromServer(chunk: Buffer): void {
    this.#options.hooks.traffic.fromServer += chunk.length;
    this.#handleEvent(() => this.engine.fromServer(chunk));
  }

  #handleEvent(handle: () => void): void {
    if (this.#closed) return;
    this.#options.onWork?.();
    try {
      handle();
    } catch (error) {
      const cause = error instanceof ProtocolViolation ? 'a protocol violation' : 'an internal error';
      this.#options.hooks.log.error({ err: error }, `session ended by ${cause}`);
      // After any other error, the state of both connections is unknown, so neither side is sent anything more.
      if (error instanceof MessageTooLong && !this.engine.committing) {
        this.#writeClient();
        this.terminate(MESSAGE_TOO_LONG);
      } else this.destroy();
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
    if (this.#clientFull || this.#heldReply || this.engine.holdsReply) this.#regulateServer();
    this.#terminationError ??= this.engine.toClient.finalError;
    this.#endIfTerminated();
    this.#endWhenPossible();
    this.#endIfDrained();
  }

  #writeClient(): void {
    if (this.#isClientClosed) {
      this.engine.toClient.take();
      return;
    }
    if (this.engine.toClient.writeTo(this.#directClient)) return;
    this.#clientFull = true;
    this.#backend.socket.pause();
  }

  #regulateClient(): void {
    if (this.#isClientClosed) return;
    const pauses = this.#isThrottled || this.#backend.socket.isFull || this.engine.congested;
    if (pauses === this.#isClientPaused) return;
    this.#isClientPaused = pauses;
    if (pauses) this.#client.pause();
    else this.#client.resume();
  }

  #regulateServer(): void {
    this.#heldReply = this.engine.holdsReply;
    if (this.#heldReply) return this.#backend.socket.pause();
    // Keep reading from the server while an unprepared transaction commits, even if the client is not reading. All
    // later commits on this node wait for that transaction.
    const isRead = this.#isClientClosed || !this.#clientFull || this.engine.unpreparedGid !== undefined;
    if (!this.#isThrottled && isRead) this.#backend.socket.resume();
  }

  #onClientClosed(): void {
    if (this.#isClientClosed || this.#closed) return;
    this.#isClientClosed = true;
    this.engine.clientClosed();
    if (this.#clientFull) this.#regulateServer();
    this.#endWhenPossible();
  }

  #onServerClosed(): void {
    if (this.#backend.isLost || this.#closed) return;
    this.#backend.isLost = true;
    this.#handleEvent(() => this.engine.serverClosed());
  }

  /** If one connection has closed, closes the other too, unless the outcome of a commit is still pending. */
  #endWhenPossible(): void {
    if (this.#closed || this.engine.committing) return;
    if (this.#isClientClosed) {
      this.#client.destroy();
      this.#close(undefined, 'end');
    } else if (this.#backend.isLost) {
      const { hasForwardedFatal, terminated, midMessage } = this.engine;
      this.#close(hasForwardedFatal || terminated || midMessage ? undefined : SERVER_LOST, 'destroy');
    }
  }

  #endIfTerminated(): void {
    if (this.#terminationError === undefined || this.#closed || this.engine.committing) return;
    this.#close(this.#isClientClosed || this.engine.midMessage ? undefined : this.#terminationError, 'destroy');
  }

  #endIfDrained(): void {
    if (this.#draining !== undefined && !this.#closed && this.engine.idle) this.#close(this.#draining, 'end');
  }

  /**
   * Closes the client's connection once its pending bytes and `error` are sent. The backend gets its pending bytes only
   * with 'end'. Only `destroy` may close a session during a commit.
   */
  #close(error: PgError | undefined, backend: 'end' | 'destroy'): void {
    this.#closed = true;
    if (error !== undefined) this.#client.write(errorResponse(error));
    this.#client.destroySoon();
    this.#backend.socket[backend]();
    this.#options.onClose();
  }
}
