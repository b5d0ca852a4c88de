/**
 * The entry point of a worker process; see docs/internals/workers.md. A worker runs client sessions, which reach the
 * cluster through the core, the proxy's main process.
 */
import { lookup } from 'node:dns/promises';
import type { Socket } from 'node:net';
import { SequenceMessages } from '../catalog/sequence-message.ts';
import { tuneV8 } from '../runtime/v8-flags.ts';
import { createLogger } from '../runtime/log.ts';
import type { Logger } from '../runtime/log.ts';
import { lookUpNamesWith } from '../runtime/name-lookups.ts';
import type { SessionEvent } from '../session/context.ts';
import { Reception } from '../session/frontend/reception.ts';
import { NOTHING_KNOWN } from '../sql/names.ts';
import { loadParser } from '../sql/text/parser.ts';
import { DESCRIPTORS } from '../workers/calls.ts';
import type { Settings, ToCore } from '../workers/calls.ts';
import { RemoteCommits } from '../workers/remote/commits.ts';
import { connectToCore } from '../workers/remote/core.ts';
import { remoteLogins } from '../workers/remote/logins.ts';
import { Mirror } from '../workers/remote/mirror.ts';
import { remoteSchema } from '../workers/remote/schema.ts';
import { RemoteVictims } from '../workers/remote/victims.ts';
import { Stamp } from '../workers/stamp.ts';
import { sessionLimits, sessionServer } from './listener-settings.ts';
import { signedMessages } from './signed-messages.ts';
import { showSourcesInStackTraces } from '../runtime/stack-traces.ts';

/**
 * The interval between reports to the core process, in milliseconds. The reports also serve as the worker's heartbeat.
 */
const REPORT_INTERVAL = 500;

class Worker {
  readonly #core: ToCore;
  readonly #mirror: Mirror;
  /** The initial logger writes only fatal errors. The constructor replaces it once the settings have arrived. */
  readonly #log: Logger = createLogger('fatal');
  readonly #victims: RemoteVictims;
  readonly #reception: Reception;
  #settings: Settings;
  /** The counts of session events since the last report to the core process. */
  #events = new Map<SessionEvent, number>();

  constructor() {
    this.#core = connectToCore({ onData: () => this.#mirror.invalidate(), lost: (error) => this.#end(error) });
    this.#mirror = new Mirror(this.#core, new Stamp(DESCRIPTORS.stamp));
    this.#settings = this.#mirror.settings;
    const { log, node } = this.#settings.config;
    this.#log = createLogger(log.level, node, log.format).child({ worker: process.pid });
    this.#victims = new RemoteVictims(this.#core);
    this.#reception = this.#createReception();
  }

  start(): void {
    const [core, reception] = [this.#core, this.#reception];
    core.serve({
      cancel: (pid, key) => reception.cancel(pid, key),
      awaitRunningReads: (database) => reception.awaitRunningReads(database),
      impatientTables: (database) => reception.impatientTables(database),
      drain: (error) => reception.drain(error),
      stop: (drain) => reception.stop(drain),
    });
    process.on('message', (number: number, socket: Socket | undefined) => this.#accept(number, socket));
    setInterval(() => this.#report(), REPORT_INTERVAL);
    core.notify('ready');
  }

  #createReception(): Reception {
    const [core, mirror, victims] = [this.#core, this.#mirror, this.#victims];
    const { config, tls } = this.#settings;
    const secret = (): string => {
      // Check the stamp again, because a retired secret must not sign a gid that was assigned after its retirement.
      mirror.invalidate();
      return mirror.settings.signingSecret;
    };
    return new Reception({
      tls,
      log: this.#log,
      balancers: () => mirror.settings.config.listen.proxyProtocolFrom,
      server: sessionServer(config, this.#log),
      databases: { find: (name) => core.request('findDatabase', name) },
      accessCheck: {
        check: (caller) => core.request('checkAccess', caller),
        isServerReadOnly: () => core.request('isServerReadOnly'),
      },
      closed: () => core.callSync('closed'),
      routingStatus: () => core.callSync('routingStatus'),
      places: {
        isFull: (name, limit) => core.callSync('isFull', name, limit),
        take: (name, limit) => core.callSync('takePlace', name, limit),
        leave: (name) => core.notify('leavePlace', name),
      },
      commits: new RemoteCommits(core, mirror),
      ddl: {
        ...signedMessages(secret),
        ...remoteSchema(core, mirror, (gid, claims) => new SequenceMessages(secret()).encode(gid, claims)),
      },
      locks: {
        position: (database) => mirror.position(database),
        carry: (gid, possible) => core.notify('carry', gid, possible),
      },
      logins: remoteLogins(core),
      registry: victims,
      otherSessions: {
        cancel: (pid, key) => core.request('routeCancel', pid, key),
        answer: (database, pid, notice) => core.notify('answerBackend', database, pid, notice),
        setFormerPid: (pid, formerPid) => core.notify('setFormerPid', pid, formerPid),
        setAddress: (pid, address) => core.notify('setAddress', pid, address),
      },
      safety: (database) => mirror.safety(database) ?? NOTHING_KNOWN,
      get limits() {
        return sessionLimits(mirror.settings.config);
      },
      get keepalive() {
        return mirror.settings.config.keepalive;
      },
      count: (event) => this.#events.set(event, (this.#events.get(event) ?? 0) + 1),
      worker: {
        beforeStep: () => mirror.invalidate(),
        afterStep: (pid) => victims.sync(pid),
      },
    });
  }

  /**
   * Accepts a client connection from the core process. `socket` is undefined if this worker has run out of file
   * descriptors.
   */
  #accept(number: number, socket: Socket | undefined): void {
    this.#core.notify('accepted', number);
    if (socket === undefined) return this.#core.notify('left');
    this.#followSettings();
    socket.once('close', () => this.#core.notify('left'));
    this.#reception.accept(socket);
  }

  /**
   * After a reload, applies the log level and the TLS certificate. Other settings need no action, because they are read
   * again on each use.
   */
  #followSettings(): void {
    this.#mirror.invalidate();
    const { settings } = this.#mirror;
    if (settings === this.#settings) return;
    this.#settings = settings;
    this.#log.level = settings.config.log.level;
    this.#reception.renewTls(settings.tls);
  }

  #report(): void {
    this.#followSettings();
    this.#victims.poll();
    const { traffic } = this.#reception;
    void this.#mirror.report({ events: this.#events, traffic: { ...traffic } });
    this.#events = new Map();
    Object.assign(traffic, { fromClients: 0, fromServer: 0 });
  }

  #end(error: unknown): never {
    if (error === undefined) process.exit(0);
    this.#log.fatal({ err: error }, 'a worker cannot continue');
    process.exit(1);
  }
}

// A terminal or service manager signals the whole process group. The worker ignores these signals, because the core
// process decides when sessions end.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => undefined);
tuneV8();
// A worker looks up only the name of its PostgreSQL, so it needs no process for lookups.
lookUpNamesWith(lookup);
await loadParser();
showSourcesInStackTraces();
new Worker().start();
