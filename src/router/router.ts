import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import type { Server } from 'node:http';
import type { Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { withTimeout } from '../runtime/deadline.ts';
import { PgError } from '../runtime/errors.ts';
import { tolerateSlowReader, tuneSocket } from '../runtime/sockets.ts';
import { ClientPort, type ClientAddress } from '../session/frontend/client-port.ts';
import type { ClientTls } from '../session/frontend/client-tls.ts';
import { receiveStartup, type Startup } from '../session/frontend/negotiation.ts';
import { refuseClient } from '../session/frontend/refuse-client.ts';
import { errorResponse, message, readyForQuery } from '../wire/backend-messages.ts';
import { Backend } from '../wire/codes.ts';
import { STATUS_INTERVAL } from '../wire/router-messages.ts';
import { admit, int32 } from './admission.ts';
import { ClientSession } from './client-session.ts';
import { Members, type Address, type Endpoint, type MembersOptions } from './core/members.ts';
import { Authentication } from './login.ts';
import { RouterMetrics } from './metrics.ts';
import { Monitor } from './monitor.ts';
import type { Shared } from './move.ts';
import { KEEPALIVE } from './node-connection.ts';
import { Passwords } from './passwords.ts';

const STARTUP_TIMEOUT = 60_000;
/** The most planned moves that begin at once from one node. Each costs the new node a login. */
const MOVES_PER_TICK = 50;

export interface RouterOptions extends Omit<Shared, 'members' | 'metrics' | 'passwords'>, MembersOptions {
  readonly listen: ClientAddress;
  readonly clientTls: ClientTls | undefined;
  readonly metricsAddress: Address | undefined;
}

/** Accepts clients, and keeps their sessions on suitable nodes; see docs/internals/router.md. */
export class Router {
  readonly #options: RouterOptions;
  readonly #shared: Shared;
  readonly #monitor: Monitor;
  readonly #port = new ClientPort((socket) => this.#accept(socket));
  readonly #sockets = new Set<Socket>();
  /** The sessions by the body of their BackendKeyData, in hexadecimal. */
  readonly #sessions = new Map<string, ClientSession>();
  #http: Server | undefined;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: RouterOptions) {
    const members = new Members(options);
    this.#options = options;
    const passwords = new Passwords({ members, tls: options.tls, log: options.log });
    this.#shared = { ...options, members, passwords, metrics: new RouterMetrics(members) };
    this.#monitor = new Monitor(members, options.tls, options.log);
  }

  /** Resolves to the port once clients can connect. After a failure, the caller must call `stop`. */
  async start(): Promise<number> {
    const { listen, metricsAddress } = this.#options;
    this.#monitor.update();
    this.#timer = setInterval(() => this.#tick(), STATUS_INTERVAL);
    // Otherwise every router whose application is already waiting would choose the first of its hosts.
    await sleep(2 * STATUS_INTERVAL);
    const port = await this.#port.open(listen);
    if (metricsAddress === undefined) return port;
    this.#http = this.#shared.metrics.createServer(async () => {
      await this.#shared.passwords.test();
      return [...this.#sessions.values()].flatMap(({ held }) => held ?? []);
    });
    await once(this.#http.listen(metricsAddress), 'listening');
    return port;
  }

  /** Ends each session after its transaction, and closes the connections that remain after `grace` milliseconds. */
  async stop(grace: number): Promise<void> {
    await this.#port.close();
    const closed = [...this.#sockets].map((socket) => new Promise((resolve) => socket.once('close', resolve)));
    for (const session of this.#sessions.values()) session.stop();
    await withTimeout(Promise.all(closed), grace, []);
    for (const socket of this.#sockets) socket.destroy();
    clearInterval(this.#timer);
    this.#monitor.stop();
    this.#http?.close().closeAllConnections();
  }

  #tick(): void {
    const { members } = this.#shared;
    members.tick();
    this.#monitor.update();
    const surplus = new Map<Endpoint, number>();
    for (const session of this.#sessions.values()) {
      const { endpoint } = session;
      const left = surplus.get(endpoint) ?? Math.min(members.surplusOf(endpoint), MOVES_PER_TICK);
      surplus.set(endpoint, left - Number(session.check(left > 0)));
    }
  }

  #accept(socket: Socket): void {
    const { clientTls: secure, log } = this.#options;
    const closed = new AbortController();
    this.#sockets.add(socket);
    socket.on('error', (error) => log.debug({ err: error }, 'the connection to a client has failed'));
    socket.once('close', () => {
      this.#sockets.delete(socket);
      closed.abort();
    });
    tuneSocket(socket, KEEPALIVE);
    const onRefusal = ({ error }: { error: PgError }): void => log.info(`client rejected: ${error.message}`);
    receiveStartup(socket, { secure, timeout: STARTUP_TIMEOUT, balancers: undefined, onRefusal }, (startup) => {
      this.#begin(startup, closed.signal).catch((error: unknown) => {
        if (!(error instanceof PgError)) log.warn({ err: error }, 'could not serve a client');
        else if (!closed.signal.aborted) onRefusal({ error });
        refuseClient(startup.socket, error instanceof PgError ? errorResponse(error) : Buffer.alloc(0));
      });
    });
  }

  async #begin({ socket, address, packet, rest }: Startup, signal: AbortSignal): Promise<void> {
    if (packet.type === 'cancel') {
      await this.#sessions.get(Buffer.concat([int32(packet.pid), packet.key]).toString('hex'))?.cancel();
      socket.destroySoon();
      return;
    }
    if (rest.length > 0) socket.unshift(rest);
    const admitted = await admit(this.#shared, { socket, address, signal }, packet);
    const { connection, greeting, key } = admitted.upstream;
    if (socket.destroyed) {
      connection.close();
      return;
    }
    tolerateSlowReader(socket, KEEPALIVE);
    const ownKey = Buffer.concat([int32(key.pid), randomBytes(4)]);
    const accepted = message(Backend.authentication, int32(Authentication.ok));
    socket.write(Buffer.concat([accepted, ...greeting, message(Backend.backendKeyData, ownKey), readyForQuery('I')]));
    const session = new ClientSession(this.#shared, socket, admitted, signal);
    this.#sessions.set(ownKey.toString('hex'), session);
    socket.once('close', () => this.#sessions.delete(ownKey.toString('hex')));
    session.start();
  }
}
