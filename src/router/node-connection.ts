import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { DirectSocket } from '../runtime/direct-socket.ts';
import { tolerateSlowReader, tuneSocket, type KeepaliveSettings } from '../runtime/sockets.ts';
import { queryMessage } from '../session/backend/injected.ts';
import { requestTls, type ServerTls } from '../session/backend/server-tls.ts';
import { isFatal, readDataRow, readError, readErrorFields, readParameterStatus } from '../wire/backend-messages.ts';
import { Backend, ProtocolViolation } from '../wire/codes.ts';
import { isWhole, MessageSplitter, type Piece } from '../wire/message-splitter.ts';
import { ACKNOWLEDGMENT, readRouterMessage, ROUTER_MESSAGE, type ToRouter } from '../wire/router-messages.ts';
import type { Address } from './core/members.ts';

/** A longer message is passed on in pieces. */
export const MAX_WHOLE_MESSAGE = 1024 * 1024;
export const PROTOCOL_3_0 = 3 << 16;
export const KEEPALIVE: KeepaliveSettings = { idle: 10_000, interval: 2000, count: 3, userTimeout: 16_000 };

export interface NodeTls extends ServerTls {
  readonly isRequired: boolean;
}

interface Receiver {
  data(pieces: Piece[]): void;
  close(): void;
}

/** A connection to a proxy. The router reads single messages from it, until `handOver` gives it to a session. */
export class NodeConnection {
  readonly socket: Socket;
  /** The parameters that the node has reported before `handOver`. */
  readonly parameters = new Map<string, string>();
  /** Whether the proxy has sent a message of wire/router-messages.ts, which one before release 0.9 never does. */
  cooperates = false;
  readonly #direct: DirectSocket;
  readonly #splitter = new MessageSplitter(MAX_WHOLE_MESSAGE);
  #unread: Piece[] = [];
  #receiver: Receiver | undefined;
  #wake: (() => void) | undefined;
  #failure: Error | undefined;

  /** `signal` closes the connection whenever it is aborted. */
  static async open({ host, port }: Address, tls: NodeTls | undefined, signal: AbortSignal): Promise<NodeConnection> {
    signal.throwIfAborted();
    const socket = connect({ host, port, noDelay: true });
    const abort = (): void => void socket.destroy(new Error('no answer'));
    signal.addEventListener('abort', abort);
    socket.once('close', () => signal.removeEventListener('abort', abort));
    try {
      await once(socket, 'connect');
      tuneSocket(socket, KEEPALIVE);
      const secured = tls && (await requestTls(socket, host, tls));
      if (secured === undefined && tls?.isRequired === true) throw new Error('the node does not offer TLS');
      return new NodeConnection(secured ?? socket);
    } catch (error) {
      socket.destroy();
      throw error;
    }
  }

  private constructor(socket: Socket) {
    this.socket = socket;
    this.#direct = new DirectSocket(socket);
    this.#direct.readOwned((chunk) => this.#receive(chunk));
    tolerateSlowReader(socket, KEEPALIVE);
    socket.on('error', (error) => (this.#failure ??= error));
    socket.once('close', () => {
      this.#failure ??= new Error('the node closed the connection');
      this.#wake?.();
      this.#receiver?.close();
    });
    socket.resume();
  }

  write(bytes: Buffer): boolean {
    return this.#direct.write(bytes, 0, bytes.length);
  }

  close(): void {
    this.#receiver = undefined;
    this.socket.destroy();
  }

  handOver(receiver: Receiver): void {
    this.#receiver = receiver;
    receiver.data(this.#unread.splice(0));
    if (this.socket.closed && this.#receiver === receiver) receiver.close();
  }

  /** Returns the next message. Throws a FATAL error as a PgError. */
  async read(): Promise<Buffer | ToRouter> {
    while (this.#unread.length === 0) {
      if (this.#failure !== undefined) throw this.#failure;
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    const piece = this.#unread.shift()!;
    const { type, bytes } = piece;
    if (!isWhole(piece)) throw new ProtocolViolation('a message from the node is too long');
    if (type === Backend.error && isFatal(readErrorFields(bytes))) throw readError(bytes);
    if (type === Backend.parameterStatus) {
      const { name, value } = readParameterStatus(bytes);
      this.parameters.set(name, value);
    }
    if (type !== ROUTER_MESSAGE) return bytes;
    this.cooperates = true;
    return readRouterMessage(bytes) as ToRouter;
  }

  /** Returns the messages before the next ReadyForQuery. */
  async readReply(): Promise<Buffer[]> {
    for (const reply: Buffer[] = []; ;) {
      const next = await this.read();
      if (Buffer.isBuffer(next) ? next[0] === Backend.ready : next.t === 'ready') return reply;
      if (Buffer.isBuffer(next)) reply.push(next);
      // The router's own statements only set and prepare, so the announced effect is that of a later EXECUTE.
      else if (next.t === 'hazard' && next.hazard === 'external') this.write(ACKNOWLEDGMENT);
    }
  }

  /** Runs SQL that is encoded as Latin-1, and returns the first value of its result. Throws its error. */
  async query(sql: string): Promise<string | null | undefined> {
    this.write(queryMessage(Buffer.from(sql, 'latin1')));
    const reply = await this.readReply();
    const [error, row] = [Backend.error, Backend.dataRow].map((wanted) => reply.find(([type]) => type === wanted));
    if (error !== undefined) throw readError(error);
    return row && readDataRow(row)[0];
  }

  #receive(chunk: Buffer): void {
    let pieces: Piece[];
    try {
      pieces = this.#splitter.push(chunk);
    } catch (error) {
      this.socket.destroy(error as Error);
      return;
    }
    if (this.#receiver !== undefined) return this.#receiver.data(pieces);
    this.#unread = this.#unread.concat(pieces);
    this.#wake?.();
  }
}
