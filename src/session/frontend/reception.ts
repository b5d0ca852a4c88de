import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { PgError } from '../../runtime/errors.ts';
import type { Logger } from '../../runtime/log.ts';
import { tuneSocket, waitForSlowReader } from '../../runtime/sockets.ts';
import type { KeepaliveSettings } from '../../runtime/sockets.ts';
import { Classifier } from '../../sql/classifier.ts';
import { NOTHING_KNOWN, type SafetyNames } from '../../sql/names.ts';
import { errorResponse } from '../../wire/backend-messages.ts';
import { startupMessage } from '../../wire/startup-packet.ts';
import { Authentication } from '../access/authentication.ts';
import { bindingPasses } from '../access/channel-binding.ts';
import type { Doorkeeper } from '../access/doorkeeper.ts';
import { INPUT_TOO_LARGE, SESSIONS, TOO_MANY_CLIENTS, enterAs, placeOfAddress } from '../access/limits.ts';
import type { Places } from '../access/limits.ts';
import { cancelOnServer } from '../backend/cancel.ts';
import { certifiedName, secureContext, type ClientTls, type ListenerTls } from './client-tls.ts';
import type { SessionEvent, Traffic } from '../context.ts';
import { connectToServer } from '../backend/connect.ts';
import type { ServerAddress } from '../backend/connect.ts';
import type { EngineOptions } from '../engine.ts';
import { InputRounds } from './input-rounds.ts';
import { receiveStartup } from './negotiation.ts';
import type { Startup } from './negotiation.ts';
import type { Commits, LockCarrier } from '../../ports/commits.ts';
import type { VictimRegistry } from '../../ports/conflicts.ts';
import type { DdlAnnouncer } from '../../ports/schema.ts';
import { BackendSocket } from '../backend/backend-socket.ts';
import { Backend } from '../backend/backend.ts';
import { Relay } from './relay.ts';
import { Session } from '../session.ts';
import { databaseOf, fatal, planStartup } from './startup.ts';
import type { StartupPlan, Who } from './startup.ts';
import { refuseClient } from './refuse-client.ts';

interface ListenerLimits {
  readonly maxConnections: number;
  readonly maxConnectionsPerUser?: number | undefined;
  /** Bytes of one client that may wait in the proxy. */
  readonly maxInput?: number | undefined;
  /** Milliseconds in which a client must have sent its StartupMessage. */
  readonly startupTimeout: number;
  /** Bytes of a passed read that are kept for a second try as a write. */
  readonly retryBytes: number;
  /** How often a statement that is the whole of an implicit transaction is run again after a conflict. */
  readonly statementRetries: number;
  /** Texts of each database of which the parser's judgement is kept. */
  readonly statementCache?: number;
}

const DEFAULT_LIMITS: ListenerLimits = {
  maxConnections: 1000,
  startupTimeout: 60_000,
  retryBytes: 64 * 1024,
  statementRetries: 0,
};

export interface ReceptionOptions {
  readonly server: ServerAddress;
  /**
   * What the cluster calls a database of this name; undefined where it has none. Rejects with what the client is to be
   * told.
   */
  readonly databases: { find(name: string): Promise<string | undefined> };
  readonly doorkeeper: Pick<Doorkeeper, 'judge'>;
  /** Why no client is taken now, whoever it is. */
  readonly closed?: () => PgError | undefined;
  readonly tls?: ListenerTls | undefined;
  readonly commits: Commits;
  readonly ddl: DdlAnnouncer;
  readonly locks: LockCarrier;
  readonly registry: VictimRegistry;
  /** Of one database. May answer another object at any time; the same object means the same names. */
  readonly safety: (database: string) => SafetyNames;
  /** May answer with other values at any time: they hold for clients that come then. */
  readonly limits?: Partial<ListenerLimits>;
  readonly keepalive?: KeepaliveSettings;
  readonly log: Logger;
  readonly places: Places;
  readonly count: (event: SessionEvent) => void;
  /** Where this is one of several that share a port. */
  readonly worker?: WorkerHooks;
}

interface WorkerHooks {
  readonly beforeStep: () => void;
  /** Of the session that has this backend. */
  readonly afterStep: (pid: number) => void;
  /** For a cancel request that is for no session here. Answers whether another worker has dealt with it. */
  readonly routeCancel: (pid: number, key: Buffer) => Promise<boolean>;
}

type Defaults = Pick<EngineOptions, 'readOnly' | 'serializable'>;

/** Takes clients from their first byte to their session, and keeps the sessions of one process. */
export class Reception {
  readonly #options: ReceptionOptions;
  #secure: ClientTls | undefined;
  readonly #classifiers = new Map<string, Classifier>();
  readonly traffic: Traffic = { fromClients: 0, fromServer: 0 };
  readonly #sessions = new Set<Session>();
  readonly #rounds = new InputRounds();
  /** By process id and cancel key of the server's backend. */
  readonly #keys = new Map<string, Session>();
  /** All that are open, and those of them that have no session. */
  readonly #sockets = new Set<Socket>();
  readonly #connecting = new Set<Socket>();
  #shutdown: PgError | undefined;

  constructor(options: ReceptionOptions) {
    this.#options = options;
    this.#secure = secureContext(options.tls);
  }

  /** Asked for each client, as they may change. */
  get #limits(): ListenerLimits {
    return { ...DEFAULT_LIMITS, ...this.#options.limits };
  }

  renewTls(tls: ListenerTls | undefined): void {
    this.#secure = secureContext(tls);
  }

  /** Tells clients that have no session yet to connect elsewhere. */
  refuseNew(): void {
    this.#shutdown = fatal('57P03', 'the database system is shutting down');
  }

  /** See Listener. */
  async stop(drain: number): Promise<void> {
    this.refuseNew();
    const closed = [...this.#sockets].map((socket) => new Promise((resolve) => socket.once('close', resolve)));
    this.drain(fatal('57P01', 'terminating connection because the proxy is shutting down'));
    const end = setTimeout(() => {
      for (const session of [...this.#sessions]) session.destroy();
      for (const socket of this.#connecting) socket.destroy();
    }, drain);
    await Promise.all(closed);
    clearTimeout(end);
  }

  drain(error: PgError): void {
    for (const session of [...this.#sessions]) session.drain(error);
  }

  /** A client's cancel request. */
  async cancel(pid: number, key: Buffer): Promise<void> {
    const session = this.#keys.get(keyOf(pid, key));
    // Past PREPARE TRANSACTION only the coordinator decides; PostgreSQL, too, ignores a cancel that comes too late.
    if (session?.engine.cancel() === true) return;
    const arrived = session?.engine.cancelling();
    await cancelOnServer(this.#options.server, pid, key);
    arrived?.();
  }

  /** Whether the client was told that none is taken now. */
  #refuse(socket: Socket, hasRoom: (limit: number) => boolean): boolean {
    const closed = this.#shutdown ?? this.#options.closed?.();
    const error = closed ?? (hasRoom(this.#limits.maxConnections) ? undefined : TOO_MANY_CLIENTS);
    if (error !== undefined) refuseClient(socket, errorResponse(error));
    return error !== undefined;
  }

  accept(socket: Socket): void {
    this.#sockets.add(socket.once('close', () => this.#sockets.delete(socket)));
    if (this.#options.keepalive !== undefined) tuneSocket(socket, this.#options.keepalive);
    this.#connecting.add(socket);
    const settle = (): boolean => this.#connecting.delete(socket);
    socket.once('close', settle);
    socket.on('error', () => undefined);
    receiveStartup(socket, { secure: this.#secure, timeout: this.#limits.startupTimeout }, (startup) => {
      this.#begin(startup, settle).catch((error: unknown) => {
        this.#options.log.warn({ err: error }, 'could not connect a client to the server');
        startup.socket.destroy();
      });
    });
  }

  async #begin({ socket, packet, rest }: Startup, settle: () => void): Promise<void> {
    socket.on('error', () => undefined);
    if (packet.type === 'cancel') {
      const { pid, key } = packet;
      const isRouted = !this.#keys.has(keyOf(pid, key)) && (await this.#options.worker?.routeCancel(pid, key));
      if (isRouted !== true) await this.cancel(pid, key);
      // Without the closing alert of TLS, libpq reports that the request has failed.
      socket.destroySoon();
      return;
    }
    const { places } = this.#options;
    if (this.#refuse(socket, (limit) => !places.isFull(SESSIONS, limit))) return;
    const plan = await this.#plan(socket, packet.parameters);
    if (plan === undefined) return;
    const admitted = await this.#admit(socket, plan.who);
    if (admitted === undefined) return;
    const { authenticate, readOnly, serializable } = admitted;
    const server = await this.#connect(socket);
    if (server === undefined) return;
    if (plan.type === 'relay') {
      server.write(startupMessage(packet.version, packet.parameters));
      const { instead, who } = plan;
      const authentication = authenticate(server);
      new Relay({ client: socket, server, authentication, instead, isLogical: !who.physical }).start(rest);
      return;
    }
    // Maintenance may have begun meanwhile, or other clients may have taken the last places.
    if (this.#refuse(socket, (limit) => places.take(SESSIONS, limit))) {
      server.destroy();
      return;
    }
    settle();
    const session = this.#createSession(socket, server, {
      authentication: authenticate(server),
      database: plan.database,
      readOnly: plan.readOnly ?? readOnly,
      serializable: plan.serializable ?? serializable,
    });
    session.start(startupMessage(packet.version, plan.parameters), rest);
  }

  /** Undefined when it is refused, which the client is told. */
  async #plan(
    socket: Socket,
    parameters: ReadonlyMap<string, string>,
  ): Promise<Exclude<StartupPlan, { type: 'refused' }> | undefined> {
    try {
      const database = await this.#options.databases.find(databaseOf(parameters));
      const plan = planStartup(parameters, database, this.#options.ddl.sequences?.inBlocks());
      if (plan.type !== 'refused') return plan;
      refuseClient(socket, errorResponse(plan.error));
    } catch (error) {
      this.#unreachable(socket, error);
    }
    return undefined;
  }

  /** Undefined when `access` or pg_hba.conf does not let the client in, which it is told. */
  async #admit(
    socket: Socket,
    who: Who,
  ): Promise<({ readonly authenticate: (server: Socket) => Authentication } & Defaults) | undefined> {
    try {
      const caller = {
        ...who,
        address: socket.remoteAddress,
        encrypted: socket instanceof TLSSocket,
        certifiedName: certifiedName(socket),
      };
      const { verdict, maxConnections, ...defaults } = await this.#options.doorkeeper.judge(caller);
      if (verdict.type === 'admitted') {
        const enter = (): PgError | undefined =>
          enterAs(this.#options.places, who.user, socket, maxConnections ?? this.#limits.maxConnectionsPerUser);
        const authenticate = (server: Socket): Authentication =>
          new Authentication(verdict.proof, { bindingPasses: bindingPasses(socket, server), enter });
        return { authenticate, ...defaults };
      }
      const { message, detail } = verdict.error;
      this.#options.log.info({ address: caller.address, detail }, `client rejected: ${message}`);
      refuseClient(socket, errorResponse(verdict.error));
    } catch (error) {
      this.#unreachable(socket, error);
    }
    return undefined;
  }

  /** The client is given the reason where PostgreSQL itself has one. */
  #unreachable(socket: Socket, error: unknown): void {
    this.#options.log.warn({ err: error }, 'could not connect to the local PostgreSQL server');
    const isFatal = error instanceof PgError && error.severity === 'FATAL';
    refuseClient(
      socket,
      errorResponse(isFatal ? error : fatal('57P03', 'could not connect to the local PostgreSQL server')),
    );
  }

  /** Undefined when the server can't be reached, which the client is told, or the client has gone away meanwhile. */
  async #connect(socket: Socket): Promise<Socket | undefined> {
    try {
      const connection = await connectToServer(this.#options.server);
      const { keepalive } = this.#options;
      if (keepalive !== undefined) {
        tuneSocket(connection, keepalive);
        // Each may keep the other waiting.
        for (const one of [socket, connection]) waitForSlowReader(one, keepalive);
      }
      if (!socket.destroyed) return connection;
      connection.destroy();
    } catch (error) {
      this.#unreachable(socket, error);
    }
    return undefined;
  }

  #createSession(
    socket: Socket,
    server: Socket,
    client: Defaults & Pick<EngineOptions, 'database' | 'authentication'>,
  ): Session {
    const { commits, ddl, locks, registry, log, count, places, worker } = this.#options;
    const { database } = client;
    const address = placeOfAddress(socket);
    places.take(address, Number.MAX_SAFE_INTEGER);
    const backend = new Backend(new BackendSocket(server, this.#options.server));
    const session: Session = new Session(socket, {
      ...client,
      backend,
      commits,
      ddl,
      locks,
      classifier: this.#classifier(database),
      hooks: { log, count, traffic: this.traffic },
      retryBytes: this.#limits.retryBytes,
      maxInput: this.#limits.maxInput,
      statementRetries: this.#limits.statementRetries,
      onKey: ({ pid, key }) => {
        // The key may come in one read with the message at which the client was refused.
        if (!this.#sessions.has(session)) return;
        this.#keys.set(keyOf(pid, key), session);
        registry.add(pid, session.engine);
      },
      onLost: (error) => {
        // A client that is still sending may see only a reset connection.
        if (error === INPUT_TOO_LARGE)
          log.warn({ address: socket.remoteAddress, database }, 'terminated a session that exceeded session.max_input');
        session.lose(error);
      },
      onWork: worker?.beforeStep,
      onWorked: () => {
        if (backend.key !== undefined) worker?.afterStep(backend.pid);
        this.#rounds.worked();
      },
      onClose: () => {
        session.engine.closed();
        this.#sessions.delete(session);
        this.#rounds.delete(session);
        places.leave(SESSIONS);
        places.leave(address);
        if (backend.key === undefined) return;
        this.#keys.delete(keyOf(backend.pid, backend.key.key));
        registry.remove(backend.pid);
      },
    });
    this.#sessions.add(session);
    this.#rounds.add(session);
    return session;
  }

  #classifier(database: string): Classifier {
    const known = this.#classifiers.get(database);
    if (known !== undefined) return known;
    this.#releaseClassifiers();
    const classifier = new Classifier(
      () => this.#options.safety(database),
      this.#options.commits.advisoryLocks !== undefined,
      this.#limits.statementCache,
    );
    this.#classifiers.set(database, classifier);
    return classifier;
  }

  /** Releases the classifiers of dropped databases. In a worker, `safety` also discards the copy of their names. */
  #releaseClassifiers(): void {
    for (const [database, classifier] of this.#classifiers) {
      if (this.#options.safety(database) !== NOTHING_KNOWN) continue;
      this.#classifiers.delete(database);
      classifier.release();
    }
  }
}

const keyOf = (pid: number, key: Buffer): string => `${pid} ${key.toString('latin1')}`;
