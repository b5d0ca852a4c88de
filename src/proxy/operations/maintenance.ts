import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { DrainStatus } from '../../admin/status.ts';
import type { Config } from '../../config/schema.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Logger } from '../../runtime/log.ts';
import type { Listener } from '../../session/frontend/listener.ts';
import { commandText } from '../../runtime/command-text.ts';

/**
 * The file in `data_dir` that exists while the node is in maintenance, so that maintenance survives a restart. `pgmm
 * maintenance` creates and removes it.
 */
export const MAINTENANCE_FILE = 'maintenance';

/** If this file exists too, the node leaves the membership when its clients have left. */
export const EXCLUSION_FILE = 'maintenance-exclude';

/** During maintenance, one of the `reasons` in `/status` begins with this text. */
export const IN_MAINTENANCE = 'it is in maintenance';

export interface MaintenanceOptions {
  readonly config: Pick<Config, 'node' | 'nodes' | 'dataDir'> & {
    readonly session: Pick<Config['session'], 'drainDelay' | 'drainTimeout'>;
  };
  readonly listener: () => Pick<Listener, 'drain' | 'sessions'>;
  /** Whether this node's sessions can work, and the cluster has another member to which they can move. */
  readonly canMoveClients: () => boolean;
  readonly keepOut: (isKeptOut: boolean) => void;
  readonly log: Logger;
}

interface Drain {
  readonly phase: DrainStatus['phase'];
  /** The end of the phase, in monotonic milliseconds, and the timer that then begins the next phase. */
  readonly end?: { readonly at: number; readonly timer: NodeJS.Timeout };
}

/**
 * Drains the node's clients, in maintenance mode and before a shutdown or restart (docs/reference/connections.md). The
 * node stays a member unless the operator has asked for its exclusion. In both cases it replays other nodes'
 * transactions.
 */
export class Maintenance {
  readonly #options: MaintenanceOptions;
  /** The time at which maintenance began, in ISO 8601 format; null outside maintenance. */
  #since: string | null;
  /** Likewise for the drain of `pgmm restart`. */
  #restartSince: string | null = null;
  #drain: Drain | undefined;
  #isKeptOut = false;
  #shutdown: { readonly since: string; readonly proceed: () => void } | undefined;

  constructor(options: MaintenanceOptions) {
    this.#options = options;
    this.#since = this.#read();
    if (this.#since !== null) this.#drain = { phase: 'closing' };
  }

  start(): void {
    this.#followExclusion();
  }

  get isKeptOut(): boolean {
    return this.#isKeptOut;
  }

  get since(): string | null {
    return this.#since;
  }

  /** Like `since`, but also set during the drain before a shutdown or restart. */
  get drainingSince(): string | null {
    return this.#since ?? this.#restartSince ?? this.#shutdown?.since ?? null;
  }

  get drain(): DrainStatus | null {
    if (this.#drain === undefined) return null;
    const { phase, end } = this.#drain;
    const secondsLeft = end === undefined ? null : Math.max(0, Math.ceil((end.at - performance.now()) / 1000));
    return { phase, secondsLeft };
  }

  /** The explanation that operators and load balancers see from the start of a drain; otherwise undefined. */
  get reason(): string | undefined {
    if (this.#shutdown !== undefined) return 'its proxy is draining its clients before it stops';
    if (this.#restartSince !== null) return 'its proxy is draining its clients before it restarts';
    return this.#since === null
      ? undefined
      : `${IN_MAINTENANCE} since ${this.#since}, until "${commandText('maintenance off')}"`;
  }

  /** The error that a connecting client receives, if the drain refuses new clients. */
  get refusal(): PgError | undefined {
    if (this.#drain === undefined || this.#drain.phase === 'announcing') return undefined;
    return this.#error('57P03', 'the database system is not accepting connections');
  }

  /** Acts on a change of the maintenance file, and on the completion of a drain. Called periodically. */
  poll(): void {
    this.#follow(this.#read(), this.#restartSince);
    this.#followExclusion();
    if (this.#shutdown !== undefined && this.#mayStop) this.#shutdown.proceed();
  }

  /** Begins or abandons a drain like that of maintenance, which does not outlast this proxy. */
  drainForRestart(isWanted: boolean): void {
    this.#follow(this.#since, isWanted ? (this.#restartSince ?? new Date().toISOString()) : null);
  }

  /** Resolves when the pools have left or their time is over. A drain that maintenance has begun is continued. */
  async drainForShutdown(): Promise<void> {
    const { log, listener } = this.#options;
    if (this.#mayStop) return;
    log.info({ clients: listener().sessions }, 'draining the clients before the shutdown; SIGINT skips this wait');
    await new Promise<void>((proceed) => {
      this.#shutdown = { since: new Date().toISOString(), proceed };
      this.#beginDrain();
    });
  }

  /** Abandons a drain in progress. */
  stop(): void {
    clearTimeout(this.#drain?.end?.timer);
    this.#shutdown?.proceed();
  }

  get #mayStop(): boolean {
    const { listener, canMoveClients } = this.#options;
    const phase = this.#drain?.phase;
    return phase === 'closing' || (phase === 'waiting' && listener().sessions === 0) || !canMoveClients();
  }

  #follow(since: string | null, restartSince: string | null): void {
    const before = this.drainingSince;
    const cause = (this.#restartSince ?? restartSince) === null ? 'maintenance' : 'the drain for a restart';
    [this.#since, this.#restartSince] = [since, restartSince];
    if ((before === null) === (this.drainingSince === null)) return;
    const { log, listener } = this.#options;
    if (this.drainingSince === null) {
      if (this.#drain?.phase === 'closing') listener().drain(undefined);
      this.stop();
      this.#drain = undefined;
      log.warn(`${cause} has ended: this node accepts clients again`);
    } else {
      log.warn(`${cause} has begun: draining the clients`);
      this.#beginDrain();
    }
  }

  #followExclusion(): void {
    const { config, listener, keepOut } = this.#options;
    const isWanted = this.#since !== null && existsSync(join(config.dataDir, EXCLUSION_FILE));
    if (isWanted === this.#isKeptOut) return;
    if (isWanted && (this.#drain?.phase === 'announcing' || listener().sessions > 0)) return;
    this.#isKeptOut = isWanted;
    keepOut(isWanted);
  }

  #beginDrain(): void {
    if (this.#drain !== undefined) return;
    const { drainDelay, drainTimeout } = this.#options.config.session;
    const wait = (): void => this.#enter('waiting', drainTimeout, () => this.#closeSessions());
    this.#enter('announcing', drainDelay, wait);
  }

  #enter(phase: Drain['phase'], duration: number, next: () => void): void {
    this.#drain = { phase, end: { at: performance.now() + duration, timer: setTimeout(next, duration) } };
  }

  #closeSessions(): void {
    const { log, listener } = this.#options;
    this.#drain = { phase: 'closing' };
    const clients = listener().sessions;
    if (clients > 0) log.warn({ clients }, 'closing the remaining sessions when their transactions end');
    listener().drain(this.#error('57P01', 'terminating connection due to administrator command'));
  }

  #read(): string | null {
    const path = join(this.#options.config.dataDir, MAINTENANCE_FILE);
    return statSync(path, { throwIfNoEntry: false })?.mtime.toISOString() ?? null;
  }

  #error(sqlstate: string, message: string): PgError {
    const { node, nodes } = this.#options.config;
    const others = nodes.flatMap(({ id, client }) =>
      id === node || client === undefined ? [] : [`${client.host}:${client.port}`],
    );
    return new PgError(sqlstate, message, {
      severity: 'FATAL',
      detail: `Node ${node} is ${this.#shutdown === undefined && this.#since !== null ? 'in maintenance' : 'shutting down'}.`,
      hint: `Connect to another node${others.length === 0 ? '' : `: ${others.join(' or ')}`}.`,
    });
  }
}
