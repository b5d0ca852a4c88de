import type { Socket } from 'node:net';
import { PassThrough, type Transform } from 'node:stream';
import type { PgError } from '../../runtime/errors.ts';
import { errorResponse } from '../../wire/backend-messages.ts';
import { ClientStream } from '../../wire/client-stream.ts';
import { Backend, Frontend, lengthAt } from '../../wire/codes.ts';
import { AUTHENTICATION_BYTES } from '../engine.ts';
import type { Authentication } from '../access/authentication.ts';
import { OwnChanges } from '../features/change-stream/own-changes.ts';
import { refuseClient } from './refuse-client.ts';

const AUTHENTICATION_OK = 0;

export interface RelayOptions {
  readonly client: Socket;
  readonly server: Socket;
  readonly authentication: Authentication;
  /**
   * The error with which to refuse the client after it has authenticated, or undefined to relay the connection. An
   * error from PostgreSQL itself takes precedence.
   */
  readonly instead: PgError | undefined;
  /** Whether the connection is for logical rather than physical replication. */
  readonly isLogical: boolean;
}

/**
 * Relays a connection that the cluster does not coordinate, such as a replication connection. Until the client is
 * admitted, only authentication messages are forwarded. Otherwise a client could pipeline a command, which would run
 * even if the proxy then refused the client.
 */
export class Relay {
  readonly #options: RelayOptions;
  readonly #fromClient = new ClientStream();
  #fromServer: Buffer = Buffer.alloc(0);
  #isAuthenticated = false;
  #isPiped = false;

  constructor(options: RelayOptions) {
    this.#options = options;
    const { client, server } = options;
    client.on('close', () => server.destroy());
    server.on('error', () => client.destroy());
    server.on('close', () => {
      if (!this.#isPiped || !server.readableEnded) client.destroySoon();
    });
  }

  /**
   * Starts to relay after the StartupMessage was sent to the server. `rest` is the client's input after that message.
   */
  start(rest: Buffer): void {
    const { client, server } = this.#options;
    server.on('data', this.#onServer);
    client.on('data', this.#onClient);
    if (rest.length > 0) this.#onClient(rest);
    client.resume();
  }

  readonly #onClient = (chunk: Buffer): void => {
    const { client, server } = this.#options;
    const stream = this.#fromClient;
    try {
      stream.push(chunk);
      while (stream.peek() === Frontend.password && stream.next()) {
        const message = stream.bytes.subarray(stream.start, stream.end);
        const refusal = this.#options.authentication.fromClient(message);
        if (refusal !== undefined) return void this.#end(errorResponse(refusal));
        server.write(message);
      }
      // If the next message is not an authentication response, or is too large, stop reading until the client is
      // admitted.
      if (stream.peek() !== undefined || stream.buffered > AUTHENTICATION_BYTES) client.pause();
    } catch {
      // The message length is invalid, so this is not a PostgreSQL client.
      client.destroy();
    }
  };

  readonly #onServer = (chunk: Buffer): void => {
    const { client } = this.#options;
    this.#fromServer = Buffer.concat([this.#fromServer, chunk]);
    for (;;) {
      const bytes = this.#fromServer;
      const end = bytes.length < 5 ? Infinity : 1 + lengthAt(bytes, 1);
      if (bytes.length < end) return;
      if (end < (bytes[0] === Backend.authentication ? 9 : 5)) {
        client.destroy();
        return;
      }
      this.#fromServer = bytes.subarray(end);
      if (!this.#handleServerMessage(bytes[0], bytes.subarray(0, end))) return;
    }
  };

  /** Handles a server message during authentication. Returns false once the client has been admitted or refused. */
  #handleServerMessage(type: number, message: Buffer): boolean {
    const { client, authentication, instead } = this.#options;
    if (type === Backend.authentication) {
      const refusal = authentication.fromServer(message);
      if (refusal !== undefined) return this.#end(errorResponse(refusal));
      this.#isAuthenticated = message.readInt32BE(5) === AUTHENTICATION_OK;
    } else if (this.#isAuthenticated && instead !== undefined && type !== Backend.notice) {
      return this.#end(type === Backend.error ? message : errorResponse(instead));
    }
    client.write(type === Backend.authentication ? authentication.forClient(message) : message);
    if (!this.#isAuthenticated || instead !== undefined) return true;
    this.#pipeSockets();
    return false;
  }

  #end(message: Buffer): false {
    const { client, server } = this.#options;
    server.off('data', this.#onServer);
    client.off('data', this.#onClient);
    refuseClient(client, message);
    server.destroy();
    return false;
  }

  /** Pipes the two sockets to each other, after the client has been admitted. */
  #pipeSockets(): void {
    const { client, server } = this.#options;
    server.off('data', this.#onServer);
    client.off('data', this.#onClient);
    const own = this.#options.isLogical ? new OwnChanges() : undefined;
    connect(server, this.#fromServer, own?.fromServer ?? new PassThrough(), client);
    connect(client, this.#fromClient.takeAll(), own?.fromClient ?? new PassThrough(), server);
    this.#isPiped = true;
  }
}

/**
 * Pipes `from` through `filter` into `to`, starting with `first`, the bytes that were already read. When `from` ends,
 * `to` is closed after the remaining data has been written.
 */
function connect(from: Socket, first: Buffer, filter: Transform, to: Socket): void {
  filter.on('error', () => to.destroy());
  filter.on('end', () => to.destroySoon());
  filter.write(first);
  from.pipe(filter).pipe(to);
}
