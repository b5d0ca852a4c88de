import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { CLIENT_ADDRESS, ON_FOLLOWER } from '../../catalog/sql/constants.ts';
import type { WalAudit } from '../../config/wal-audit.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Logger } from '../../runtime/log.ts';
import { tuneSocket, tolerateSlowReader } from '../../runtime/sockets.ts';
import type { KeepaliveSettings } from '../../runtime/sockets.ts';
import { REPORT_LOCKS } from '../../sql/advisory-locks/advisory.ts';
import { Classifier } from '../../sql/classifier.ts';
import { NOTHING_KNOWN, type SafetyNames } from '../../sql/names.ts';
import { errorResponse } from '../../wire/backend-messages.ts';
import { startupMessage } from '../../wire/startup-packet.ts';
import { Authentication } from '../access/authentication.ts';
import type { Balancers } from '../access/balancers.ts';
import { bindingPasses } from '../access/channel-binding.ts';
import type { AccessCheck, AccessDecision } from '../access/access-check.ts';
import { INPUT_TOO_LARGE, SESSIONS, STREAMS, countForRole, counterOfAddress } from '../access/limits.ts';
import type { ConnectionCounters } from '../access/limits.ts';
import { prepareLogin } from '../access/login-checks.ts';
import { NO_RESERVE, checkRoom, takeSession } from '../access/reserve.ts';
import { cancelOnServer } from '../backend/cancel.ts';
import { shownAddress, signedAddress, type ClientSource, type Refusal } from './client-source.ts';
import { certifiedName, secureContext, type ClientTls, type ListenerTls } from './client-tls.ts';
import type { SessionEvent, Traffic } from '../context.ts';
import { connectToServer } from '../backend/connect.ts';
import type { ServerAddress } from '../backend/connect.ts';
import type { EngineOptions } from '../engine.ts';
import { InputThrottle } from './input-throttle.ts';
import { receiveStartup } from './negotiation.ts';
import type { Startup } from './negotiation.ts';
import type { Commits, LockCarrier } from '../../ports/commits.ts';
import type { VictimRegistry } from '../../ports/conflicts.ts';
import type { Logins } from '../../ports/logins.ts';
import type { OtherSessions } from '../../ports/other-sessions.ts';
import type { DdlAnnouncer } from '../../ports/schema.ts';
import { BackendSocket } from '../backend/backend-socket.ts';
import { Backend } from '../backend/backend.ts';
import { ReadOnlyWatch } from './read-only-watch.ts';
import { Relay } from './relay.ts';
import { awaitTableLocks } from '../running-reads.ts';
import { Session } from '../session.ts';
import { databaseOf, fatal, planStartup } from './startup.ts';
import type { StartupPlan, Login } from './startup.ts';
import { refuseClient } from './refuse-client.ts';
import type { XidPolicy } from '../../sql/stored-xids.ts';
import { ROUTED_SESSION, ROUTER_PARAMETER, STATUS_STREAM, type RoutingStatus } from '../../wire/router-messages.ts';
import { StatusStreams } from './status-streams.ts';

interface ListenerLimits {
  /** A session keeps the kind of advisory locks with which it began. */
  readonly advisoryLocks?: 'cluster' | 'local';
  readonly maxConnections: number;
  readonly maxConnectionsPerUser?: number | undefined;
  /** The most bytes of input that the proxy buffers for one client. */
  readonly maxInput?: number | undefined;
  /** Milliseconds in which a client must have sent its StartupMessage. */
  readonly startupTimeout: number;
  /** The most bytes of a statement, or of its reply, that are kept so that the statement can be run again. */
  readonly retryBytes: number;
  /** The number of times that a single-statement implicit transaction is retried after a conflict. */
  readonly statementRetries: number;
  /** Milliseconds for which a write waits for the node to rejoin the cluster, before its session ends. */
  readonly readmissionTimeout?: number | undefined;
  readonly walAudit?: WalAudit | undefined;
  readonly storedXids?: XidPolicy | undefined;
  /** The number of statement texts per database whose classification is cached. */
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
   * Finds the key that identifies a database in the decision log, or undefined if the cluster does not replicate that
   * database. If the promise rejects, the client is refused.
   */
  readonly databases: { find(name: string): Promise<string | undefined> };
  readonly accessCheck: Pick<AccessCheck, 'check' | 'isServerReadOnly'>;
  /** Returns the error with which all new clients are currently refused, if any. */
  readonly closed?: () => PgError | undefined;
  readonly routingStatus?: () => RoutingStatus;
  readonly tls?: ListenerTls | undefined;
  /** Returns the setting `listen.proxy_protocol_from`, which a reload may change. */
  readonly balancers?: () => Balancers;
  readonly commits: Commits;
  readonly ddl: DdlAnnouncer;
  readonly locks: LockCarrier;
  readonly registry: VictimRegistry;
  /** In a worker, this also reaches the sessions of the other workers. */
  readonly otherSessions?: OtherSessions;
  readonly logins?: Logins;
  /**
   * Returns the catalog data needed to classify a database's statements, such as the names of functions that may write.
   * The returned object is never modified: after the data has changed, the call returns a new object.
   */
  readonly safety: (database: string) => SafetyNames;
  /** The limits may change at any time. New values apply to clients that connect afterwards. */
  readonly limits?: Partial<ListenerLimits>;
  readonly keepalive?: KeepaliveSettings;
  readonly log: Logger;
  readonly places: ConnectionCounters;
  readonly count: (event: SessionEvent) => void;
  /** Set if this process is one of several workers that share the client port. */
  readonly worker?: WorkerHooks;
}

interface WorkerHooks {
  readonly beforeStep: () => void;
  /** Called whenever a session has processed an event, with the process ID of its backend. */
  readonly afterStep: (pid: number) => void;
}

type Defaults = Pick<EngineOptions, 'readOnly'>;
type Admitted = Omit<AccessDecision, 'verdict'> & { readonly authenticate: (server: Socket) => Authentication };

/** Handles new connections (TLS, startup packet, access check and limits), and owns the sessions of one process. */
export class Reception {
  readonly #options: ReceptionOptions;
  #secure: ClientTls | undefined;
  readonly #classifiers = new Map<string, Classifier>();
  readonly traffic: Traffic = { fromClients: 0, fromServer: 0 };
  readonly #sessions = new Set<Session>();
  readonly #throttle = new InputThrottle();
  /** The sessions by their backend's process ID and cancel key. */
  readonly #keys = new Map<string, Session>();
  /** All open client sockets. `#connecting` has those without a session. */
  readonly #sockets = new Set<Socket>();
  readonly #connecting = new Set<Socket>();
  readonly #statusStreams: StatusStreams | undefined;
  readonly #readOnlyWatch: ReadOnlyWatch;
  #shutdown: PgError | undefined;

  constructor(options: ReceptionOptions) {
    this.#options = options;
    this.#secure = secureContext(options.tls);
    this.#readOnlyWatch = new ReadOnlyWatch(() => options.accessCheck.isServerReadOnly(), options.log);
    this.#statusStreams = options.routingStatus && new StatusStreams(options.routingStatus);
  }

  /** The current limits. They are not cached, because a reload may change them. */
  get #limits(): ListenerLimits {
    return { ...DEFAULT_LIMITS, ...this.#options.limits };
  }

  renewTls(tls: ListenerTls | undefined): void {
    this.#secure = secureContext(tls);
  }

  /** Refuses all clients that have no session yet with 57P03, so that they try another host. */
  refuseNew(): void {
    this.#shutdown = fatal('57P03', 'the database system is shutting down');
    this.#statusStreams?.close();
  }

  /** Drains the sessions, and closes the connections that remain after `drain` milliseconds; see `Listener.stop`. */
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

  drain(error: PgError | undefined): void {
    if (error === undefined && this.#shutdown !== undefined) return;
    for (const session of [...this.#sessions]) session.drain(error);
  }

  /** Handles a cancel request. Resolves to false if no session of this process has the process ID and the key. */
  async cancel(pid: number, key: Buffer): Promise<boolean> {
    const session = this.#keys.get(keyOf(pid, key));
    if (session === undefined) return false;
    // The session handles the request itself (`handleCancel` in session/wait.ts) in two cases:
    // - The statement waits inside the proxy, for example for its scopes, so PostgreSQL has nothing to cancel.
    // - The transaction is committing. From PREPARE TRANSACTION on, only the coordinator decides the outcome.
    //   PostgreSQL also ignores a request that comes this late.
    if (session.engine.cancel()) return true;
    const arrived = session.engine.cancelling();
    await cancelOnServer(this.#options.server, pid, key);
    arrived();
    return true;
  }

  awaitRunningReads(database: string): Promise<void> {
    return awaitTableLocks([...this.#sessions].flatMap(({ engine }) => engine.runningRead(database) ?? []));
  }

  async impatientTables(database: string): Promise<string[]> {
    const found = await Promise.all(
      [...this.#sessions].flatMap(({ engine }) => engine.impatientTables(database) ?? []),
    );
    return [...new Set(found.flat())];
  }

  /** Refuses the client if the proxy accepts no clients, or if `check` returns an error. Returns true if refused. */
  #refuse(socket: Socket, check?: (limit: number) => PgError | undefined): boolean {
    const error = this.#shutdown ?? this.#options.closed?.() ?? check?.(this.#limits.maxConnections);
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
    const settings = {
      secure: this.#secure,
      timeout: this.#limits.startupTimeout,
      balancers: this.#options.balancers?.(),
      onRefusal: ({ reason, error }: Refusal, { address, balancer }: ClientSource): void => {
        this.#options.count(reason);
        this.#options.log.info({ address, balancer, detail: error.detail }, `client rejected: ${error.message}`);
      },
    };
    receiveStartup(socket, settings, (startup) => {
      this.#begin(startup, settle).catch((error: unknown) => {
        this.#options.log.warn({ err: error }, 'could not connect a client to the server');
        startup.socket.destroy();
      });
    });
  }

  async #begin({ socket, address, packet, rest }: Startup, settle: () => void): Promise<void> {
    socket.on('error', () => undefined);
    if (packet.type === 'cancel') {
      const { pid, key } = packet;
      const isFound = (await this.cancel(pid, key)) || (await this.#options.otherSessions?.cancel(pid, key));
      // The proxy does not know the keys of the connections that it only relays.
      if (isFound !== true) await cancelOnServer(this.#options.server, pid, key);
      // Close gracefully: without TLS's close_notify alert, libpq reports that the cancel request has failed.
      socket.destroySoon();
      return;
    }
    const { places } = this.#options;
    const routing = packet.parameters.get(ROUTER_PARAMETER);
    if (routing === STATUS_STREAM && this.#statusStreams !== undefined && this.#shutdown === undefined) {
      this.#statusStreams.add(socket);
      return;
    }
    if (this.#refuse(socket)) return;
    const plan = await this.#plan(socket, packet.parameters);
    if (plan === undefined) return;
    const admitted = await this.#admit(socket, address, plan.who);
    if (admitted === undefined) return;
    const { authenticate, readOnly, isServerReadOnly, reserve = NO_RESERVE, limits } = admitted;
    if (this.#refuse(socket, (limit) => checkRoom(places, reserve, limit))) return;
    const onError = (err: unknown): void => this.#options.log.warn({ err }, 'could not record the end of a login');
    const client = { socket, who: plan.who, parameters: packet.parameters, limits, onError };
    const checks = plan.type === 'session' ? await prepareLogin(this.#options.logins, client) : {};
    const server = await this.#connect(socket);
    if (server === undefined) return;
    const authentication = authenticate(server);
    // A walsender takes none of the server's max_connections, so it is counted separately.
    const isCounted = plan.type === 'session' || plan.instead !== undefined;
    // Check again: maintenance may have begun meanwhile, or other clients may have used up the connection limit.
    if (isCounted && this.#refuse(socket, (limit) => takeSession(places, reserve, limit, { socket, authentication }))) {
      server.destroy();
      return;
    }
    if (plan.type === 'relay') {
      if (!isCounted) places.take(STREAMS, Number.MAX_SAFE_INTEGER);
      server.once('close', () => places.leave(isCounted ? SESSIONS : STREAMS));
      server.write(startupMessage(packet.version, packet.parameters));
      const { instead, who } = plan;
      new Relay({ client: socket, server, authentication, instead, isLogical: !who.physical }).start(rest);
      return;
    }
    settle();
    const session = this.#createSession(socket, address, server, {
      authentication,
      checks,
      database: plan.database,
      isRouted: routing === ROUTED_SESSION,
      readOnly: plan.readOnly ?? readOnly ?? isServerReadOnly,
    });
    if ((plan.readOnly ?? readOnly) === undefined) this.#readOnlyWatch.add(session.engine);
    const parameters = new Map(plan.parameters);
    const { isFollower } = this.#options.commits;
    if (isFollower) parameters.set(ON_FOLLOWER, 'on');
    if (this.#hasClusterLocks) parameters.set(REPORT_LOCKS, isFollower ? 'refuse' : 'on');
    // PostgreSQL applies the parameters in their order, so this one must come last.
    parameters.delete(CLIENT_ADDRESS);
    parameters.set(CLIENT_ADDRESS, signedAddress(shownAddress(address, socket), admitted.addressKey ?? ''));
    session.start(startupMessage(packet.version, parameters), rest);
  }

  /** Decides how to handle a StartupMessage. Returns undefined after sending an error to a refused client. */
  async #plan(
    socket: Socket,
    parameters: ReadonlyMap<string, string>,
  ): Promise<Exclude<StartupPlan, { type: 'refused' }> | undefined> {
    try {
      const database = await this.#options.databases.find(databaseOf(parameters));
      const plan = planStartup(parameters, database);
      if (plan.type !== 'refused') return plan;
      refuseClient(socket, errorResponse(plan.error));
    } catch (error) {
      this.#unreachable(socket, error);
    }
    return undefined;
  }

  /**
   * Checks the client against `access` and pg_hba.conf. Returns undefined after sending an error to a refused client.
   */
  async #admit(socket: Socket, address: string | undefined, who: Login): Promise<Admitted | undefined> {
    try {
      const caller = {
        ...who,
        address,
        encrypted: socket instanceof TLSSocket,
        certifiedName: certifiedName(socket),
      };
      const { verdict, maxConnections, ...defaults } = await this.#options.accessCheck.check(caller);
      if (verdict.type === 'admitted') {
        const enter = (): PgError | undefined =>
          countForRole(this.#options.places, who.user, socket, maxConnections ?? this.#limits.maxConnectionsPerUser);
        const authenticate = (server: Socket): Authentication =>
          new Authentication(verdict.proof, { bindingPasses: bindingPasses(socket, server), enter });
        return { authenticate, ...defaults };
      }
      const { message, detail } = verdict.error;
      this.#options.log.info({ address, detail }, `client rejected: ${message}`);
      refuseClient(socket, errorResponse(verdict.error));
    } catch (error) {
      this.#unreachable(socket, error);
    }
    return undefined;
  }

  /** Refuses a client because PostgreSQL is unavailable. A FATAL error is passed on, and others become 57P03. */
  #unreachable(socket: Socket, error: unknown): void {
    this.#options.log.warn({ err: error }, 'could not connect to the local PostgreSQL server');
    const hint = this.#options.commits.refusal()?.hint;
    const isFatal = error instanceof PgError && error.severity === 'FATAL';
    refuseClient(
      socket,
      errorResponse(isFatal ? error : fatal('57P03', 'could not connect to the local PostgreSQL server', { hint })),
    );
  }

  /**
   * Connects to PostgreSQL for a client. Returns undefined if the client has disconnected meanwhile, or if the
   * connection fails, in which case the client gets an error.
   */
  async #connect(socket: Socket): Promise<Socket | undefined> {
    try {
      const connection = await connectToServer(this.#options.server);
      const { keepalive } = this.#options;
      if (keepalive !== undefined) {
        tuneSocket(connection, keepalive);
        // Both the client and the server may legitimately stop reading for a long time.
        for (const one of [socket, connection]) tolerateSlowReader(one, keepalive);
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
    address: string | undefined,
    server: Socket,
    client: Defaults & Pick<EngineOptions, 'database' | 'authentication' | 'checks' | 'isRouted'>,
  ): Session {
    const { commits, ddl, locks, registry, log, count, places, worker } = this.#options;
    const { database } = client;
    const addressCounter = counterOfAddress(address);
    places.take(addressCounter, Number.MAX_SAFE_INTEGER);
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
      storedXids: this.#limits.storedXids,
      walAudit: this.#limits.walAudit,
      readmissionTimeout: this.#limits.readmissionTimeout,
      onKey: ({ pid, key }) => {
        // The session may already have ended. The proxy can refuse a client on receiving AuthenticationOk, and
        // BackendKeyData can arrive in the same read.
        if (!this.#sessions.has(session)) return;
        this.#keys.set(keyOf(pid, key), session);
        registry.add(pid, session.engine);
        this.#options.otherSessions?.setAddress(pid, shownAddress(address, socket));
      },
      onActivityRequest: (notice) => this.#options.otherSessions?.answer(database, backend.pid, notice),
      onMoved: (formerPid) => this.#options.otherSessions?.setFormerPid(backend.pid, formerPid),
      onLost: (error) => {
        // Log the reason, because a client that is still sending may see only a connection reset.
        if (error === INPUT_TOO_LARGE)
          log.warn({ address, database }, 'terminated a session that exceeded session.max_input');
        session.terminate(error);
      },
      onWork: worker?.beforeStep,
      onWorked: () => {
        if (backend.key !== undefined) worker?.afterStep(backend.pid);
        this.#throttle.worked();
      },
      onClose: () => {
        session.engine.closed();
        this.#sessions.delete(session);
        this.#throttle.delete(session);
        this.#readOnlyWatch.delete(session.engine);
        places.leave(SESSIONS);
        places.leave(addressCounter);
        if (backend.key === undefined) return;
        this.#keys.delete(keyOf(backend.pid, backend.key.key));
        registry.remove(backend.pid);
        this.#options.otherSessions?.setAddress(backend.pid, undefined);
        if (client.isRouted) this.#options.otherSessions?.setFormerPid(backend.pid, undefined);
      },
    });
    this.#sessions.add(session);
    this.#throttle.add(session);
    return session;
  }

  get #hasClusterLocks(): boolean {
    return this.#options.commits.advisoryLocks !== undefined && this.#limits.advisoryLocks !== 'local';
  }

  #classifier(database: string): Classifier {
    const known = this.#classifiers.get(database);
    // On a follower, the lock functions themselves refuse.
    const followsLocks = this.#hasClusterLocks && !this.#options.commits.isFollower;
    if (known?.followsLocks === followsLocks) return known;
    this.#releaseClassifiers();
    const classifier = new Classifier(() => this.#options.safety(database), followsLocks, this.#limits.statementCache);
    this.#classifiers.set(database, classifier);
    return classifier;
  }

  /**
   * Releases the classifiers of dropped databases. In a worker, the call of `options.safety` has a side effect: it
   * frees the cached catalog data of a dropped database.
   */
  #releaseClassifiers(): void {
    for (const [database, classifier] of this.#classifiers) {
      if (this.#options.safety(database) !== NOTHING_KNOWN) continue;
      this.#classifiers.delete(database);
      classifier.release();
    }
  }
}

const keyOf = (pid: number, key: Buffer): string => `${pid} ${key.toString('latin1')}`;
