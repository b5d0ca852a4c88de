import type { Socket } from 'node:net';
import pTimeout from 'p-timeout';
import type { PgError } from '../runtime/errors.ts';
import type { Logger } from '../runtime/log.ts';
import { Lifecycle } from '../runtime/lifecycle.ts';
import { LocalConnectionCounters } from '../session/access/limits.ts';
import { ClientPort, type ClientAddress } from '../session/frontend/client-port.ts';
import { secureContext } from '../session/frontend/client-tls.ts';
import type { ListenerTls } from '../session/frontend/client-tls.ts';
import type { SessionEvent, Traffic } from '../session/context.ts';
import type { Listener } from '../session/frontend/listener.ts';
import type { Report, Settings } from './calls.ts';
import type { WorkerProgram } from './program.ts';
import type { CorePorts } from './served/ports.ts';
import { ServedState } from './served/state.ts';
import { Stamp } from './stamp.ts';
import { WorkerProcess } from './worker-process.ts';
import { CLOCK_TOLERANCE, clockOffset } from '../runtime/suspension.ts';
import { toMachineTime } from './machine-clock.ts';

export interface WorkerPoolOptions {
  readonly count: number;
  readonly program: WorkerProgram;
  readonly listen: ClientAddress;
  readonly tls: ListenerTls | undefined;
  /** Returns the current settings. */
  readonly settings: () => Omit<Settings, 'tls'>;
  readonly ports: CorePorts;
  readonly log: Logger;
  /** Called when no worker is left, and none can be started until the proxy restarts. */
  readonly failed: (error: Error) => void;
  readonly metrics: {
    readonly count: (event: SessionEvent, times: number) => void;
    readonly sessions: (open: number, streams: number) => void;
    /** Reports the number of workers that accept clients. */
    readonly workers: (ready: number) => void;
    readonly workerLost: () => void;
  };
}

/** Milliseconds between two checks of the workers. Each check replaces the workers that have exited. */
const CHECK_INTERVAL = 1000;
/** A worker that stays silent for this many checks is killed, because its sessions may be blocking the cluster. */
const MAX_SILENT_CHECKS = 20;
/** Milliseconds, beyond the drain time, that a worker gets to confirm that it has stopped. */
const STOP_MARGIN = 1000;

/**
 * Accepts client connections, and hands each to a worker process, which runs the session (docs/internals/workers.md).
 */
export class WorkerPool implements Listener {
  readonly traffic: Traffic = { fromClients: 0, fromServer: 0 };
  readonly #options: WorkerPoolOptions;
  readonly #port = new ClientPort((socket) => this.#accept(socket));
  readonly #places: LocalConnectionCounters;
  readonly #state: ServedState;
  readonly #stamp: Stamp;
  /** The workers in least-recently-used order, so that equally loaded workers get clients in rotation. */
  readonly #workers = new Set<WorkerProcess>();
  /** The clients that connected while no worker was ready. */
  readonly #waiting: Socket[] = [];
  /** Whether the last check failed to start all missing workers. The failure is logged only once. */
  #lacksWorkers = false;
  readonly #lifecycle = new Lifecycle();
  /** The end of the membership proof that the stamp has. */
  #provenUntil = -Infinity;

  constructor(options: WorkerPoolOptions) {
    this.#options = options;
    this.#places = new LocalConnectionCounters(options.metrics.sessions);
    const settings = this.#settings(options.tls);
    this.#stamp = Stamp.create(settings.config.dataDir);
    this.#state = new ServedState(options.ports, settings, () => this.changed());
  }

  get addresses(): LocalConnectionCounters['addresses'] {
    return this.#places.addresses;
  }

  get sessions(): number {
    return this.#places.sessions;
  }

  async start(): Promise<number> {
    // Open the port first, because the node may report itself ready at any moment. Clients wait until a worker is
    // ready.
    const port = await this.#port.open(this.#options.listen);
    if (this.#lifecycle.isStopped()) return port;
    const workers = Array.from({ length: this.#options.count }, () => this.#spawn());
    const failures = await Promise.all(workers.map(({ ready, ended }) => Promise.race([ready, ended])));
    this.#watch(failures.find((how) => typeof how === 'string'));
    return port;
  }

  /**
   * Starts to check the workers periodically. If a worker exited during startup, `failure` is the reason, and this
   * method throws instead.
   */
  #watch(failure: string | undefined): void {
    if (this.#lifecycle.isStopped()) return;
    if (failure !== undefined) throw new Error(`a worker exited before it accepted clients: ${failure}`);
    this.#lifecycle.every(CHECK_INTERVAL, () => this.#checkWorkers());
  }

  async stop(drain: number): Promise<void> {
    if (this.#lifecycle.isStopped()) return;
    this.#lifecycle.stop();
    await this.#port.close();
    for (const socket of this.#waiting.splice(0)) socket.destroy();
    await Promise.all([...this.#workers].map((worker) => this.#stopWorker(worker, drain)));
    this.#stamp.close();
  }

  drain(error: PgError | undefined): void {
    for (const { channel, isReady } of this.#workers) if (isReady) channel.notify('drain', error);
  }

  /** Gives the workers the new TLS settings, together with the whole current configuration. */
  renewTls(tls: ListenerTls | undefined): void {
    this.#state.renew(this.#settings(tls));
  }

  /** Gives the workers the current settings, and keeps their certificate. */
  renewSettings(): void {
    this.#state.renew(this.#options.settings());
  }

  /** Invalidates the workers' caches if the node's state has changed. Called after each event that the node handles. */
  progressed(): void {
    this.#state.refresh();
    const offset = clockOffset();
    const { provenUntil, hasCommitsInFlight, tablesInFlight } = this.#options.ports.commits.reads;
    this.#share(() => this.#stamp.setCommitsInFlight(hasCommitsInFlight, tablesInFlight));
    if (provenUntil === this.#provenUntil) return;
    const share = (): void => this.#stamp.setProof(toMachineTime(provenUntil), provenUntil + offset + CLOCK_TOLERANCE);
    if (this.#share(share)) this.#provenUntil = provenUntil;
  }

  /** Invalidates the state that workers cache. After this call, they refresh it before they handle further input. */
  changed(): void {
    this.#share(() => this.#stamp.advance());
  }

  /** Returns whether the stamp was written. */
  #share(write: () => void): boolean {
    if (this.#workers.size === 0) return false;
    try {
      write();
      return true;
    } catch (error) {
      this.#options.log.error({ err: error }, 'could not send a change to the workers; replacing them');
      for (const worker of this.#workers) worker.kill();
      return false;
    }
  }

  /** Returns the settings for the workers. Throws if the certificate is unusable. */
  #settings(tls: ListenerTls | undefined): Settings {
    secureContext(tls);
    return { ...this.#options.settings(), tls };
  }

  #spawn(): WorkerProcess {
    const { program, ports, log, metrics } = this.#options;
    if (program.isReplaced) throw new Error('pgmm has been reinstalled since it was started: restart it');
    const worker = new WorkerProcess({
      program: program.path,
      ports,
      log,
      state: this.#state.calls,
      stamp: this.#stamp,
      places: this.#places,
      report: (report) => this.#count(report),
      cancelHere: (pid, key) => this.cancel(pid, key),
    });
    this.#workers.add(worker);
    void worker.ready.then(() => {
      log.info({ pid: worker.pid }, 'a worker accepts clients');
      metrics.workers(this.#ready.length);
      for (const socket of this.#waiting.splice(0)) this.#accept(socket);
    });
    void worker.ended.then((how) => {
      this.#workers.delete(worker);
      metrics.workers(this.#ready.length);
      if (this.#lifecycle.isStopped()) return;
      metrics.workerLost();
      log.error({ pid: worker.pid, clients: worker.sockets }, `a worker exited (${how}); replacing it`);
    });
    return worker;
  }

  get #ready(): WorkerProcess[] {
    return [...this.#workers].filter(({ isReady }) => isReady);
  }

  #checkWorkers(): void {
    const { count, log, program, failed } = this.#options;
    for (const worker of this.#workers) {
      if (worker.countSilence() < MAX_SILENT_CHECKS) continue;
      log.error({ pid: worker.pid }, 'a worker does not answer; terminating it');
      worker.kill();
    }
    try {
      while (this.#workers.size < count) this.#spawn();
    } catch (error) {
      if (this.#workers.size === 0 && program.isReplaced) failed(error as Error);
      else if (!this.#lacksWorkers) log.error({ err: error }, 'could not start a worker');
    }
    this.#lacksWorkers = this.#workers.size < count;
  }

  #accept(socket: Socket): void {
    const ready = this.#ready;
    if (ready.length === 0) {
      this.#waiting.push(socket);
      return;
    }
    const chosen = ready.reduce((best, worker) => (worker.sockets < best.sockets ? worker : best));
    this.#workers.delete(chosen);
    this.#workers.add(chosen);
    chosen.sendSocket(socket);
  }

  /** Forwards a cancel request to the worker that owns the backend. Rejects if that worker exits before it replies. */
  async cancel(pid: number, key: Buffer): Promise<boolean> {
    const owner = [...this.#workers].find(({ clients }) => clients.hasBackend(pid));
    return (await owner?.channel.request('cancel', pid, key)) ?? false;
  }

  /** Rejects if a worker exits before it replies. */
  async awaitRunningReads(database: string): Promise<void> {
    await Promise.all(this.#ready.map(({ channel }) => channel.request('awaitRunningReads', database)));
  }

  /** Rejects if a worker exits before it replies. */
  async impatientTables(database: string): Promise<string[]> {
    return (await Promise.all(this.#ready.map(({ channel }) => channel.request('impatientTables', database)))).flat();
  }

  #count({ events, traffic }: Report): void {
    for (const [event, times] of events) this.#options.metrics.count(event, times);
    this.traffic.fromClients += traffic.fromClients;
    this.traffic.fromServer += traffic.fromServer;
  }

  async #stopWorker(worker: WorkerProcess, drain: number): Promise<void> {
    const limit = { milliseconds: drain + STOP_MARGIN, message: 'the worker did not stop in time' };
    try {
      if (worker.isReady) await pTimeout(worker.stop(drain), limit);
    } catch (error) {
      this.#options.log.warn({ err: error, pid: worker.pid }, 'a worker did not end its sessions');
    }
    worker.kill();
    await worker.ended;
  }
}
