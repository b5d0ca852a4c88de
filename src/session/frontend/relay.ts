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
   * What the client gets once it has shown who it is, in place of a session; PostgreSQL's own refusal goes before.
   * Undefined: it gets its session.
   */
  readonly instead: PgError | undefined;
  /** A walsender's of one database. */
  readonly isLogical: boolean;
}

/**
 * Passes a connection on that is none of the cluster's business, such as a walsender's. Until PostgreSQL has let the
 * client in, only what belongs to that passes: nothing may run for somebody who is not let in after all.
 */
export class Relay {
  readonly #options: RelayOptions;
  readonly #fromClient = new ClientStream();
  #fromServer: Buffer = Buffer.alloc(0);
  #isAuthenticated = false;
  #isJoined = false;

  constructor(options: RelayOptions) {
    this.#options = options;
    const { client, server } = options;
    client.on('close', () => server.destroy());
    server.on('error', () => client.destroy());
    server.on('close', () => {
      if (!this.#isJoined || !server.readableEnded) client.destroySoon();
    });
  }

  /** `rest` is what the client sent behind its StartupMessage, which the server has got. */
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
      // The rest waits until the client is let in, and so does a longer answer than there is any.
      if (stream.peek() !== undefined || stream.buffered > AUTHENTICATION_BYTES) client.pause();
    } catch {
      // No message has such a length: not a client of PostgreSQL's.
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
      if (!this.#take(bytes[0], bytes.subarray(0, end))) return;
    }
  };

  /** False when nothing more is to be taken this way. */
  #take(type: number, message: Buffer): boolean {
    const { client, authentication, instead } = this.#options;
    if (type === Backend.authentication) {
      const refusal = authentication.take(message);
      if (refusal !== undefined) return this.#end(errorResponse(refusal));
      this.#isAuthenticated = message.readInt32BE(5) === AUTHENTICATION_OK;
    } else if (this.#isAuthenticated && instead !== undefined && type !== Backend.notice) {
      return this.#end(type === Backend.error ? message : errorResponse(instead));
    }
    client.write(type === Backend.authentication ? authentication.forClient(message) : message);
    if (!this.#isAuthenticated || instead !== undefined) return true;
    this.#join();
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

  /** The client is in: whatever comes passes. */
  #join(): void {
    const { client, server } = this.#options;
    server.off('data', this.#onServer);
    client.off('data', this.#onClient);
    const own = this.#options.isLogical ? new OwnChanges() : undefined;
    connect(server, this.#fromServer, own?.fromServer ?? new PassThrough(), client);
    connect(client, this.#fromClient.takeAll(), own?.fromClient ?? new PassThrough(), server);
    this.#isJoined = true;
  }
}

/** `first` has been read already. The end of `from` follows what is still on its way. */
function connect(from: Socket, first: Buffer, filter: Transform, to: Socket): void {
  filter.on('error', () => to.destroy());
  filter.on('end', () => to.destroySoon());
  filter.write(first);
  from.pipe(filter).pipe(to);
}
