import { once } from 'node:events';
import type { Socket } from 'node:net';
import { DirectSocket } from '../runtime/direct-socket.ts';
import { refuseClient } from '../session/frontend/refuse-client.ts';
import { fatal } from '../session/frontend/startup.ts';
import { errorResponse, readError } from '../wire/backend-messages.ts';
import { ProtocolViolation } from '../wire/codes.ts';
import { MessageSplitter } from '../wire/message-splitter.ts';
import { cancelRequest } from '../wire/startup-packet.ts';
import type { Admitted } from './admission.ts';
import { NoNode } from './attempts.ts';
import { Conversation } from './core/conversation.ts';
import type { Endpoint } from './core/members.ts';
import { isTransient, type Upstream } from './login.ts';
import type { HeldSession, MoveResult } from './metrics.ts';
import { Mover, type Destination, type Shared } from './move.ts';
import { MAX_WHOLE_MESSAGE, NodeConnection } from './node-connection.ts';
import type { KeptPassword } from './passwords.ts';

/** The bytes of unsent output at which the router stops reading from the node. */
const MAX_OUTPUT = 256 * 1024;
/** The milliseconds before a planned move is tried again, after a transient and after any other failure. */
const [RETRY_SOON, RETRY_LATE] = [5000, 60_000];
const CANCEL_TIMEOUT = 5000;
const SHUTDOWN = errorResponse(fatal('57P01', 'terminating connection because the router is shutting down'));

const joined = (parts: readonly Buffer[]): Buffer => (parts.length === 1 ? parts[0] : Buffer.concat(parts));

/** Connects a `Conversation` to the sockets of a client and of its current node, and replaces the latter. */
export class ClientSession {
  readonly #shared: Shared;
  readonly #socket: Socket;
  readonly #direct: DirectSocket;
  readonly #splitter = new MessageSplitter(MAX_WHOLE_MESSAGE);
  readonly #conversation: Conversation;
  readonly #mover: Mover;
  readonly #parameters: ReadonlyMap<string, string>;
  readonly #password: KeptPassword | undefined;
  #upstream: Upstream;
  #phase: 'connected' | 'moving' | 'closed' = 'connected';
  /** The move that has yet to be counted. A repetition counts only when its results have been compared. */
  #move: { readonly began: number; result: MoveResult } | undefined;
  #staysUntil = 0;
  #isStopping = false;

  /** `signal` is aborted when the client's socket closes. */
  constructor(shared: Shared, socket: Socket, admitted: Admitted, signal: AbortSignal) {
    const { upstream, description, credentials, password } = admitted;
    this.#shared = shared;
    this.#socket = socket;
    this.#direct = new DirectSocket(socket);
    this.#upstream = upstream;
    this.#parameters = credentials.parameters;
    const kept = password && shared.passwords.add(credentials, password, () => this.#upstream, signal);
    this.#password = kept;
    const current = { ...credentials, ...(kept && { password: () => Promise.resolve(kept.current.text) }) };
    this.#conversation = new Conversation(shared, upstream.connection.parameters, description.state);
    this.#mover = new Mover(shared, this.#conversation, { ...admitted, credentials: current }, signal);
  }

  get endpoint(): Endpoint {
    return this.#upstream.endpoint;
  }

  /** Describes the session if its present state would end it with its node. */
  get held(): HeldSession | undefined {
    const { plan } = this.#conversation;
    const refusal = this.#password?.current.refusal;
    if (plan.type !== 'end' && refusal === undefined) return undefined;
    const reason = plan.type === 'end' ? plan.error.detail : refusal;
    const [user, database = user, application] = ['user', 'database', 'application_name'].map((name) => {
      const value = this.#parameters.get(name);
      return value && Buffer.from(value, 'latin1').toString();
    });
    const { endpoint, key } = this.#upstream;
    return { address: endpoint.name, pid: key.pid, user, database, application, reason };
  }

  start(): void {
    this.#direct.readOwned((chunk) => this.#handle(() => this.#conversation.fromClient(this.#splitter.push(chunk))));
    this.#socket.on('drain', () => this.#regulate()).once('close', () => this.#close());
    this.#listen();
  }

  /** Called periodically. Gives up a lost node, and returns true if the session will leave its node as requested. */
  check(shouldLeave: boolean): boolean {
    if (this.#phase !== 'connected') return false;
    const conversation = this.#conversation;
    const mayLeave = shouldLeave && performance.now() >= this.#staysUntil && conversation.obstacle === undefined;
    const leaves = this.#isStopping || mayLeave;
    if (!this.endpoint.isReady && this.#isLost()) this.#handle(() => conversation.lose());
    else if (leaves) this.#handle(() => conversation.leave());
    else if (conversation.departure.isRequested) this.#handle(() => conversation.stay());
    return leaves;
  }

  /** Ends the session when its transaction has ended. */
  stop(): void {
    this.#isStopping = true;
    this.check(true);
  }

  /** Resolves when the node has handled the request, which therefore cannot cancel a later statement. */
  async cancel(): Promise<void> {
    this.#conversation.cancel();
    if (this.#phase !== 'connected') return;
    const { endpoint, key } = this.#upstream;
    const connection = await NodeConnection.open(
      endpoint.address,
      this.#shared.tls,
      AbortSignal.timeout(CANCEL_TIMEOUT),
    );
    connection.write(cancelRequest(key.pid, key.key));
    await once(connection.socket, 'close');
  }

  /**
   * Whether to give up the node. An excluded node has lost the session's locks, and gets no commits or notifications.
   * Silence alone must last longer if the session would end. An idle session leaves by a planned move instead.
   */
  #isLost(): boolean {
    const { members, timeout } = this.#shared;
    if (members.isExcluded(this.endpoint)) return true;
    if (!members.isSilent(this.endpoint)) return false;
    const { plan, isIdle } = this.#conversation;
    return this.endpoint.silence > timeout || (!isIdle && plan.type !== 'end' && members.ready.length > 0);
  }

  #listen(): void {
    const { connection } = this.#upstream;
    connection.socket.on('drain', () => this.#regulate());
    connection.handOver({
      data: (pieces) => this.#handle(() => this.#conversation.fromNode(pieces)),
      close: () => this.#handle(() => this.#conversation.lose()),
    });
  }

  #handle(event: () => void): void {
    if (this.#phase === 'closed') return;
    const conversation = this.#conversation;
    try {
      event();
    } catch (error) {
      return this.#fail(error);
    }
    const [toNode, toClient] = [conversation.takeForNode(), conversation.takeForClient()];
    if (toNode.length > 0) this.#upstream.connection.write(joined(toNode));
    if (toClient.length > 0) {
      const bytes = joined(toClient);
      this.#direct.write(bytes, 0, bytes.length);
    }
    if (conversation.isOver) return this.#end(Buffer.alloc(0));
    this.#regulate();
    if (this.#phase !== 'connected') return;
    if (conversation.interruption !== undefined) return this.#run(this.#recover());
    if (this.#move !== undefined && !conversation.isRepeating) this.#count(this.#move.result);
    if (this.#isStopping && conversation.isIdle) this.#end(SHUTDOWN);
    else if (conversation.departure.isReady) this.#run(this.#leave());
  }

  #regulate(): void {
    if (this.#phase === 'closed') return;
    const [client, node] = [this.#socket, this.#upstream.connection.socket];
    setPaused(client, this.#conversation.hasBacklog || node.writableNeedDrain || client.writableNeedDrain);
    setPaused(node, client.writableLength > MAX_OUTPUT);
  }

  #run(move: Promise<void>): void {
    move.catch((error: unknown) => this.#fail(error));
  }

  async #recover(): Promise<void> {
    this.#phase = 'moving';
    this.#upstream.connection.close();
    this.#move ??= { began: performance.now(), result: 'idle' };
    const next = await this.#mover.recover(this.endpoint);
    if (!Buffer.isBuffer(next)) {
      this.#move.result = next.plan.type === 'fail' ? 'failed' : this.#conversation.isIdle ? 'idle' : 'repeated';
      this.#continueOn(next);
      return;
    }
    if (this.#socket.destroyed) return;
    const { message, detail } = readError(next);
    this.#shared.log.warn({ address: this.endpoint.name, detail }, `a session has ended: ${message}`);
    this.#count('ended');
    this.#end(next);
  }

  /** Moves an idle session. It keeps its connection until the new one is ready, and stays if that fails. */
  async #leave(): Promise<void> {
    const conversation = this.#conversation;
    const { plan } = conversation;
    const began = performance.now();
    this.#phase = 'moving';
    try {
      if (plan.type !== 'end') {
        const next = await this.#mover.leave(this.endpoint, plan);
        // If the node has terminated the session meanwhile, `#recover` must decide whether it may continue.
        if ((conversation.interruption?.type ?? 'lost') === 'lost' && conversation.obstacle === undefined) {
          if (conversation.departure.isUnanswered)
            this.#shared.log.warn({ address: this.endpoint.name }, 'a session has moved without its sequence values');
          this.#move = { began, result: 'planned' };
          this.#continueOn(next);
          return;
        }
        next.upstream.connection.close();
      }
    } catch (error) {
      if (!(error instanceof NoNode)) throw error;
      this.#staysUntil = performance.now() + (isTransient(error.cause) ? RETRY_SOON : RETRY_LATE);
      if (error.cause !== undefined)
        this.#shared.log.warn({ address: this.endpoint.name, detail: error.message }, 'could not move a session');
    }
    this.#handle(() => {
      this.#phase = 'connected';
      conversation.stay();
    });
  }

  #continueOn({ upstream, plan, connection }: Destination): void {
    if (this.#phase === 'closed') return upstream.connection.close();
    this.#upstream.connection.close();
    this.#upstream = upstream;
    this.#phase = 'connected';
    this.#conversation.attach(plan, connection);
    this.#listen();
  }

  #count(result: MoveResult): void {
    this.#shared.metrics.moved(result, performance.now() - this.#move!.began);
    this.#move = undefined;
  }

  #fail(error: unknown): void {
    const isViolation = error instanceof ProtocolViolation;
    this.#shared.log.error(
      { err: error },
      `session ended by ${isViolation ? 'a protocol violation' : 'an internal error'}`,
    );
    this.#end(errorResponse(fatal(isViolation ? '08P01' : 'XX000', (error as Error).message)));
  }

  #end(error: Buffer): void {
    if (this.#phase === 'closed') return;
    this.#close();
    this.#conversation.end(error);
    refuseClient(this.#socket, joined(this.#conversation.takeForClient()));
  }

  #close(): void {
    this.#phase = 'closed';
    this.#upstream.connection.close();
  }
}

function setPaused(socket: Socket, isPaused: boolean): void {
  if (socket.isPaused() === isPaused) return;
  if (isPaused) socket.pause();
  else socket.resume();
}
