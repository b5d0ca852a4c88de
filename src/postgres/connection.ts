import type { Socket } from 'node:net';
import pg from 'pg';
import type { OwnPasswords } from '../config/own-passwords.ts';
import { DirectSocket } from '../runtime/direct-socket.ts';
import { PgError } from '../runtime/errors.ts';
import { TextTooLong, type Codec } from './encoding/codec.ts';
import { LosslessClient, type OwnClientConfig } from './encoding/lossless-client.ts';
import { Transcoder } from './encoding/transcoder.ts';
import { completeOptions } from './environment.ts';
import { asPgError } from './errors.ts';
import { beginOwnSession, startupOptions, type OwnSettings } from './own-session.ts';
import { drained, tuneSocket, tolerateSlowReader, type KeepaliveSettings } from '../runtime/sockets.ts';
import { Backend, lengthAt, MalformedMessage } from '../wire/codes.ts';
import { readDataRow, readError } from '../wire/backend-messages.ts';
import { FrontendWriter } from '../wire/frontend.ts';
import { isLarge, LargeMessage } from '../wire/large-message.ts';
import { backendOf, connectionOf } from './client-internals.ts';

export interface ConnectionOptions {
  /** A host name or address, or the absolute path of a socket directory. */
  readonly host: string;
  readonly port: number;
  readonly user: string;
  readonly password?: string | undefined;
  /** The passwords to try. `password` applies only if there are none. */
  readonly passwords?: OwnPasswords | undefined;
  readonly database: string;
  readonly applicationName: string;
  readonly ssl?: pg.ClientConfig['ssl'];
  /** Opens a walsender that is connected to the database. */
  readonly replication?: boolean;
  /**
   * Whether the server is outside the cluster, and so may have a different encoding. Such a server converts its text
   * itself, to UTF-8 or to the encoding of `textFor`, and raises an error if it cannot.
   */
  readonly isForeign?: boolean;
  /** The local connection to which a foreign server's text is passed. */
  readonly textFor?: ServerConnection | undefined;
  /** Run-time settings for the whole session. */
  readonly settings?: OwnSettings;
  readonly connectTimeout?: number;
  /** The TCP keepalive settings, which detect a server that has disappeared without closing the connection. */
  readonly keepalive?: KeepaliveSettings;
}

/** Receives the server's response to one request, from the first message to the final ReadyForQuery. */
export interface ResponseHandler {
  /**
   * Called for each message of the response, except errors and asynchronous messages such as notices. The range from
   * `start` to `end` includes the 5-byte header, and is valid only during the call.
   */
  message?(type: number, bytes: Buffer, start: number, end: number): void;
  /** Whether the request asks for rows in binary format, which must not be transcoded. */
  readonly isBinary?: boolean;
  /** Called at ReadyForQuery, or when the connection closes. `error` is the request's first error, if any. */
  done(error: PgError | undefined): void;
}

export interface NamedStatement {
  readonly name: string;
  readonly text: string;
}

/** PGPASSWORD has the password of the proxy's own role, which a server outside the cluster must not receive. */
const foreignClient = (config: pg.ClientConfig): pg.Client =>
  Object.assign(new pg.Client(completeOptions(config)), { password: config.password ?? null });

/** The handlers of completed requests are removed from the queue once this many have accumulated. */
const COMPACT_AT = 16;

/** The SQLSTATE with which pending and later requests fail after the connection has closed. */
const CONNECTION_FAILURE = '08006';

const KEEP_SQL_ASCII = `SELECT pg_catalog.set_config('client_encoding', 'SQL_ASCII', false)
  WHERE pg_catalog.getdatabaseencoding() = 'SQL_ASCII'`;

/**
 * A pipelined PostgreSQL connection for the proxy's own work. A request consists of encoded protocol messages that
 * produce exactly one ReadyForQuery, and can be sent before earlier requests are answered.
 *
 * node-postgres connects and authenticates. This class then takes over the socket, because the parser of node-postgres
 * allocates an object for every message.
 */
export class ServerConnection {
  readonly pid: number;
  /** The server's version in the format of `server_version_num`, such as 150018 or 180004. */
  readonly serverVersion: number;
  /**
   * The codec for the database's encoding. Undefined if text needs no conversion, as in UTF8 and SQL_ASCII databases.
   */
  readonly codec: Codec | undefined;
  readonly #transcoder: Transcoder | undefined;
  readonly #socket: Socket;
  readonly #direct: DirectSocket;
  /** The names of the statements that are known to be prepared, because their last execution succeeded. */
  readonly #prepared = new Set<string>();
  #handlers: ResponseHandler[] = [];
  #head = 0;
  #error: PgError | undefined;
  /** The chunks received so far of an incomplete message. */
  #partial: Buffer[] = [];
  #partialLength = 0;
  /**
   * The number of bytes to collect before parsing continues: 5 for a message's header, or the length of the whole
   * message once its header has arrived.
   */
  #needed = 5;
  /** An incomplete large message, which is assembled here instead of in `#partial`. */
  #large: LargeMessage | undefined;
  #closed: PgError | undefined;
  #closing = false;
  #onClose: ((error: PgError) => void)[] = [];

  private constructor(
    socket: Socket,
    pid: number,
    serverVersion: number,
    codec: Codec | undefined,
    { replication, isForeign }: ConnectionOptions,
  ) {
    this.codec = codec;
    this.#transcoder = codec && new Transcoder(codec, replication === true, isForeign);
    this.#socket = socket;
    this.pid = pid;
    this.serverVersion = serverVersion;
    this.#direct = new DirectSocket(socket);
    this.#direct.readOwned((chunk) => this.#onData(chunk));
    socket.on('error', (error) => this.#end(error.message));
    socket.on('close', () => this.#end('server closed the connection unexpectedly'));
  }

  /** Opens a connection. Rejects with a PgError: the server's own error, or 08001 if the server cannot be reached. */
  static async connect(options: ConnectionOptions): Promise<ServerConnection> {
    const config: OwnClientConfig = {
      host: options.host,
      port: options.port,
      user: options.user,
      password: options.password,
      passwords: options.passwords,
      database: options.database,
      application_name: options.applicationName,
      ssl: options.ssl,
      connectionTimeoutMillis: options.connectTimeout ?? 10_000,
      options: startupOptions(options.settings, options.replication),
      ...(options.replication === true && { replication: 'database' }),
    };
    const lossless = options.isForeign === true ? undefined : new LosslessClient(config, beginOwnSession);
    const client: pg.Client = lossless ?? foreignClient(config);
    const connection = connectionOf(client);
    let version = '';
    connection.on('parameterStatus', (status: { parameterName: string; parameterValue: string }) => {
      if (status.parameterName === 'server_version') version = status.parameterValue;
    });
    // If the session is terminated during setup while no query is running, node-postgres rejects no promise. It only
    // emits an `error` event, which would crash the process without a listener.
    const lost: Error[] = [];
    client.on('error', (error) => lost.push(error));
    try {
      await client.connect();
      if (lossless === undefined) {
        await beginOwnSession(client);
        const local = await options.textFor?.query('SHOW server_encoding');
        await client.query(local === undefined ? KEEP_SQL_ASCII : `SET client_encoding = '${local[0][0]}'`);
      }
      if (lost.length > 0) throw lost[0];
    } catch (error) {
      throw asPgError(lost.at(0) ?? error, '08001');
    }
    const { stream } = connection;
    if (options.keepalive !== undefined) {
      tuneSocket(stream, options.keepalive);
      tolerateSlowReader(stream, options.keepalive);
    }
    for (const event of ['data', 'end', 'close', 'error', 'drain'] as const) stream.removeAllListeners(event);
    connection.removeAllListeners();
    const codec = lossless?.codec?.encoding === 'SQL_ASCII' ? undefined : (lossless ?? options.textFor)?.codec;
    return new ServerConnection(stream, backendOf(client), versionNumber(version), codec, options);
  }

  /** The error that closed the connection; undefined while the connection is open. */
  get closed(): PgError | undefined {
    return this.#closed;
  }

  /** The number of requests that have not been answered yet. */
  get pending(): number {
    return this.#handlers.length - this.#head;
  }

  /**
   * Registers a listener that is called once when the connection is lost, or immediately if it is already closed.
   * Closing the connection with `end` or `destroy` does not call the listeners.
   */
  onClose(listener: (error: PgError) => void): void {
    if (this.#closed !== undefined) listener(this.#closed);
    else this.#onClose.push(listener);
  }

  /**
   * Sends messages that produce exactly one ReadyForQuery. Returns false if the socket's buffer is full, in which case
   * the caller should wait for `drained`.
   */
  request(bytes: Buffer | readonly Buffer[], handler: ResponseHandler): boolean {
    if (this.#closed !== undefined) {
      handler.done(this.#closed);
      return true;
    }
    this.#handlers.push(handler);
    return Buffer.isBuffer(bytes) ? this.write(bytes) : bytes.map((part) => this.write(part)).every(Boolean);
  }

  /** Sends more bytes that belong to the last request: the rest of a pipeline, copy data, a standby status update. */
  write(bytes: Buffer): boolean {
    const sent = this.#transcoder?.toServer(bytes) ?? bytes;
    return this.#closed !== undefined || sent.length === 0 || this.#direct.write(sent, 0, sent.length);
  }

  /** Resolves when the socket can accept more data, or has closed. */
  drained(): Promise<void> {
    if (!this.#socket.writableNeedDrain || this.#closed !== undefined) return Promise.resolve();
    return drained(this.#socket);
  }

  /** Stops reading, so that the server stops sending. */
  pause(): void {
    this.#socket.pause();
  }

  resume(): void {
    this.#socket.resume();
  }

  /**
   * Synchronously processes data that has arrived on the paused connection. Returns false if there was no data, or if
   * this socket can only be read after `resume`.
   */
  readNow(): boolean {
    return this.#direct.readNow();
  }

  /** Runs a simple query, and returns the rows of all its statements, with values in text format. */
  query(sql: string): Promise<(string | null)[][]> {
    return this.#rowsOf(new FrontendWriter(sql.length + 64).query(sql).take());
  }

  /** Like `query`, for one statement that the server keeps prepared under its name. */
  async execute({ name, text }: NamedStatement, values: readonly string[]): Promise<(string | null)[][]> {
    const writer = new FrontendWriter();
    // Parse fails if the statement exists, and a pending or failed request may have prepared it. So close it first.
    if (!this.#prepared.has(name)) writer.closeStatement(name).parse(name, text);
    const parameters = values.map((value) => Buffer.from(value));
    try {
      const rows = await this.#rowsOf(writer.bind(name, parameters).execute().sync().take());
      this.#prepared.add(name);
      return rows;
    } catch (error) {
      this.#prepared.delete(name);
      throw error;
    }
  }

  #rowsOf(request: Buffer): Promise<(string | null)[][]> {
    return new Promise((resolve, reject) => {
      const rows: (string | null)[][] = [];
      this.request(request, {
        message: (type, bytes, start, end) => {
          if (type === Backend.dataRow) rows.push(readDataRow(bytes.subarray(start, end)));
        },
        done: (error) => (error === undefined ? resolve(rows) : reject(error)),
      });
    });
  }

  /** Sends Terminate, and closes the socket after all pending output has been written. */
  end(): void {
    if (this.#closing) return;
    this.#closing = true;
    this.#socket.end(new FrontendWriter(16).terminate().take());
    this.#socket.resume();
  }

  destroy(): void {
    this.#closing = true;
    this.#socket.destroy();
  }

  #onData(chunk: Buffer): void {
    try {
      this.#receive(chunk);
    } catch (error) {
      if (error instanceof TextTooLong) this.#error = error;
      else if (!(error instanceof MalformedMessage)) throw error;
      this.#end(error.message);
    }
  }

  #receive(chunk: Buffer): void {
    let bytes = chunk;
    const large = this.#large;
    if (large !== undefined) {
      const rest = large.add(chunk);
      if (rest === undefined) return;
      this.#large = undefined;
      this.#dispatch(large.bytes, 0, large.bytes.length);
      bytes = rest;
    } else if (this.#partialLength > 0) {
      this.#partial.push(chunk);
      this.#partialLength += chunk.length;
      if (this.#partialLength < this.#needed) return;
      bytes = Buffer.concat(this.#partial, this.#partialLength);
      this.#partial = [];
      this.#partialLength = 0;
    }
    let at = 0;
    let needed = 5;
    while (bytes.length - at >= 5) {
      needed = 1 + lengthAt(bytes, at + 1);
      if (needed < 5) throw new MalformedMessage(bytes[at]);
      if (at + needed > bytes.length) break;
      this.#dispatch(bytes, at, at + needed);
      at += needed;
      needed = 5;
    }
    if (at < bytes.length) this.#bufferPartial(bytes.subarray(at), needed);
  }

  #bufferPartial(beginning: Buffer, needed: number): void {
    if (isLarge(needed)) {
      this.#large = new LargeMessage(needed, beginning);
      return;
    }
    this.#partial = [beginning];
    this.#partialLength = beginning.length;
    this.#needed = needed;
  }

  #dispatch(bytes: Buffer, start: number, end: number): void {
    if (this.#transcoder === undefined || this.#handlers.at(this.#head)?.isBinary === true)
      return this.#deliver(bytes, start, end);
    const message = this.#transcoder.fromServer(bytes.subarray(start, end));
    this.#deliver(message, 0, message.length);
  }

  #deliver(bytes: Buffer, start: number, end: number): void {
    const type = bytes[start];
    switch (type) {
      case Backend.ready:
        return this.#finish();
      case Backend.error:
        this.#error ??= readError(bytes.subarray(start, end));
        return;
      case Backend.notice:
      case Backend.parameterStatus:
      case Backend.notification:
        return;
      default:
        this.#handlers[this.#head]?.message?.(type, bytes, start, end);
    }
  }

  #finish(): void {
    const handler = this.#handlers.at(this.#head);
    if (handler === undefined) throw new MalformedMessage(Backend.ready);
    const error = this.#error;
    this.#error = undefined;
    this.#head += 1;
    // Drop the handlers of completed requests, which can keep much memory alive. Do so when no request is pending, and
    // also every COMPACT_AT requests, because a long pipeline always has pending requests.
    if (this.#head === this.#handlers.length || this.#head >= COMPACT_AT) {
      this.#handlers = this.#handlers.slice(this.#head);
      this.#head = 0;
    }
    handler.done(error);
  }

  #end(reason: string): void {
    if (this.#closed !== undefined) return;
    const error = this.#error ?? new PgError(CONNECTION_FAILURE, reason);
    this.#closed = error;
    this.#socket.destroy();
    const waiting = this.#handlers.slice(this.#head);
    this.#handlers = [];
    this.#head = 0;
    const failure = new PgError(CONNECTION_FAILURE, error.message, { detail: error.detail, hint: error.hint });
    for (const handler of waiting) handler.done(failure);
    if (!this.#closing) for (const listener of this.#onClose) listener(error);
  }
}

function versionNumber(text: string): number {
  const [major = '0', minor = '0'] = text.split(/[^0-9]/);
  return Number(major) * 10_000 + Number(minor);
}
