import type { Socket } from 'node:net';
import pg from 'pg';
import { DirectSocket } from '../runtime/direct-socket.ts';
import { PgError } from '../runtime/errors.ts';
import { TextTooLong, type Codec } from './encoding/codec.ts';
import { LosslessClient } from './encoding/lossless-client.ts';
import { Transcoder } from './encoding/transcoder.ts';
import { asPgError } from './errors.ts';
import { beginOwnSession, startupOptions, type OwnSettings } from './own-session.ts';
import { drained, tuneSocket, waitForSlowReader, type KeepaliveSettings } from '../runtime/sockets.ts';
import { Backend, lengthAt, MalformedMessage } from '../wire/codes.ts';
import { readDataRow, readError } from '../wire/backend-messages.ts';
import { FrontendWriter } from '../wire/frontend.ts';
import { isLarge, LargeMessage } from '../wire/large-message.ts';

export interface ConnectionOptions {
  /** A host name or address, or the absolute path of a socket directory. */
  readonly host: string;
  readonly port: number;
  readonly user: string;
  readonly password?: string | undefined;
  readonly database: string;
  readonly applicationName: string;
  readonly ssl?: pg.ClientConfig['ssl'];
  /** Opens a walsender that is connected to the database. */
  readonly replication?: boolean;
  /** The server is no node, and may have another encoding. So it converts its text to UTF-8 itself, or fails. */
  readonly isForeign?: boolean;
  /** Run-time settings for the whole session. */
  readonly settings?: OwnSettings;
  readonly connectTimeout?: number;
  /** For TCP: how a server is noticed that is gone without a word. */
  readonly keepalive?: KeepaliveSettings;
}

/** What is told of one request, from its first answer to the ReadyForQuery that ends it. */
export interface ResponseHandler {
  /**
   * Every message but errors, notices and parameters; valid only during the call. Offsets include the 5-byte header.
   */
  message?(type: number, bytes: Buffer, start: number, end: number): void;
  /** The request asks for rows in binary format. */
  readonly isBinary?: boolean;
  /** ReadyForQuery, or the end of the connection. The first error of the request, if it had one. */
  done(error: PgError | undefined): void;
}

export interface NamedStatement {
  readonly name: string;
  readonly text: string;
}

/** Requests that have been answered, from which on they are forgotten. */
const COMPACT_AT = 16;

/** What a connection's end is reported as, to requests under way and to those made afterwards. */
const CONNECTION_FAILURE = '08006';

const KEEP_SQL_ASCII = `SELECT pg_catalog.set_config('client_encoding', 'SQL_ASCII', false)
  WHERE pg_catalog.getdatabaseencoding() = 'SQL_ASCII'`;

/**
 * A connection to a server for this program's own work: requests are bytes ready to be sent, each with exactly one
 * ReadyForQuery, and may be sent before earlier ones are answered. Connecting and authentication are node-postgres's;
 * then its socket is taken over, as its parser makes an object of every message.
 */
export class ServerConnection {
  readonly pid: number;
  /** As `server_version_num` counts: 150018, 180004. */
  readonly serverVersion: number;
  /** Undefined where text passes unchanged, as in UTF8 and SQL_ASCII databases. */
  readonly codec: Codec | undefined;
  readonly #transcoder: Transcoder | undefined;
  readonly #socket: Socket;
  readonly #direct: DirectSocket;
  /** The names of the statements whose last execution succeeded. */
  readonly #prepared = new Set<string>();
  #handlers: ResponseHandler[] = [];
  #head = 0;
  #error: PgError | undefined;
  /** The beginning of a message, in the pieces in which it came. */
  #held: Buffer[] = [];
  #heldLength = 0;
  /** The length from which on it is worth looking at what is held. */
  #needed = 5;
  /** The same of a large one. */
  #large: LargeMessage | undefined;
  #closed: PgError | undefined;
  #closing = false;
  #onClose: ((error: PgError) => void)[] = [];

  private constructor(
    socket: Socket,
    pid: number,
    serverVersion: number,
    codec: Codec | undefined,
    isWalsender: boolean,
  ) {
    this.codec = codec;
    this.#transcoder = codec && new Transcoder(codec, isWalsender);
    this.#socket = socket;
    this.pid = pid;
    this.serverVersion = serverVersion;
    this.#direct = new DirectSocket(socket);
    this.#direct.give((chunk) => this.#take(chunk));
    socket.on('error', (error) => this.#end(error.message));
    socket.on('close', () => this.#end('server closed the connection unexpectedly'));
  }

  /** Rejects with a PgError: the server's own, or 08001 when it can't be reached. */
  static async connect(options: ConnectionOptions): Promise<ServerConnection> {
    const config: pg.ClientConfig = {
      host: options.host,
      port: options.port,
      user: options.user,
      password: options.password,
      database: options.database,
      application_name: options.applicationName,
      ssl: options.ssl,
      connectionTimeoutMillis: options.connectTimeout ?? 10_000,
      options: startupOptions(options.settings, options.replication),
      ...(options.replication === true && { replication: 'database' }),
    };
    const lossless = options.isForeign === true ? undefined : new LosslessClient(config, beginOwnSession);
    const client: pg.Client = lossless ?? new pg.Client(config);
    const internals = client as unknown as { connection: NodeJS.EventEmitter & { stream: Socket }; processID: number };
    let version = '';
    internals.connection.on('parameterStatus', (status: { parameterName: string; parameterValue: string }) => {
      if (status.parameterName === 'server_version') version = status.parameterValue;
    });
    // A session that is terminated while it begins: node-postgres says so by an event, which would end the process if
    // nobody listened, and by no rejection when no question is under way.
    const lost: Error[] = [];
    client.on('error', (error) => lost.push(error));
    try {
      await client.connect();
      if (lossless === undefined) {
        await beginOwnSession(client);
        await client.query(KEEP_SQL_ASCII);
      }
      if (lost.length > 0) throw lost[0];
    } catch (error) {
      throw asPgError(lost.at(0) ?? error, '08001');
    }
    const { stream } = internals.connection;
    if (options.keepalive !== undefined) {
      tuneSocket(stream, options.keepalive);
      waitForSlowReader(stream, options.keepalive);
    }
    for (const event of ['data', 'end', 'close', 'error', 'drain'] as const) stream.removeAllListeners(event);
    internals.connection.removeAllListeners();
    const codec = lossless?.codec?.encoding === 'SQL_ASCII' ? undefined : lossless?.codec;
    return new ServerConnection(
      stream,
      internals.processID,
      versionNumber(version),
      codec,
      options.replication === true,
    );
  }

  /** Undefined while the connection works. */
  get closed(): PgError | undefined {
    return this.#closed;
  }

  /** Requests that are not answered yet. */
  get pending(): number {
    return this.#handlers.length - this.#head;
  }

  /** Called once, also when the connection has ended already. Not called after `end` or `destroy`. */
  onClose(listener: (error: PgError) => void): void {
    if (this.#closed !== undefined) listener(this.#closed);
    else this.#onClose.push(listener);
  }

  /** Sends bytes that bring about exactly one ReadyForQuery. False when the socket is full: wait for `drained`. */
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

  /** Resolves when the socket has room again, or has ended. */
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

  /** While paused: takes in what has come. False if there was nothing, or if it takes `resume` to read it. */
  readNow(): boolean {
    return this.#direct.readNow();
  }

  /** One simple query; all rows of all its statements, values as text. */
  query(sql: string): Promise<(string | null)[][]> {
    return this.#rowsOf(new FrontendWriter(sql.length + 64).query(sql).take());
  }

  /** Like `query`, for one statement that the server keeps prepared under its name. */
  async execute({ name, text }: NamedStatement, values: readonly string[]): Promise<(string | null)[][]> {
    const writer = new FrontendWriter();
    // A request that is in progress or has failed may have prepared it.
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

  /** Says Terminate and closes once what was sent is gone. */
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

  #take(chunk: Buffer): void {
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
    } else if (this.#heldLength > 0) {
      this.#held.push(chunk);
      this.#heldLength += chunk.length;
      if (this.#heldLength < this.#needed) return;
      bytes = Buffer.concat(this.#held, this.#heldLength);
      this.#held = [];
      this.#heldLength = 0;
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
    if (at < bytes.length) this.#hold(bytes.subarray(at), needed);
  }

  #hold(beginning: Buffer, needed: number): void {
    if (isLarge(needed)) {
      this.#large = new LargeMessage(needed, beginning);
      return;
    }
    this.#held = [beginning];
    this.#heldLength = beginning.length;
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
    // A handler can hold much, and in a long pipeline there never is a moment without one.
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
