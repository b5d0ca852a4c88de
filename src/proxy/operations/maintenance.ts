import { statSync } from 'node:fs';
import { join } from 'node:path';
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

/** During maintenance, one of the `reasons` in `/status` begins with this text. */
export const IN_MAINTENANCE = 'it is in maintenance';

/**
 * The delay between the start of maintenance and the draining of sessions, in milliseconds. It lets short sessions end
 * normally, and lets a client that has just connected be served.
 */
const GRACE_PERIOD = 1000;

export interface MaintenanceOptions {
  readonly config: Pick<Config, 'node' | 'nodes' | 'dataDir'>;
  readonly listener: () => Pick<Listener, 'drain'>;
  readonly log: Logger;
}

/** Implements maintenance mode: the node refuses clients, but stays a member and replays other nodes' transactions. */
export class Maintenance {
  readonly #options: MaintenanceOptions;
  /** The time at which maintenance began, in ISO 8601 format; null outside maintenance. */
  #since: string | null;
  #draining: NodeJS.Timeout | undefined;

  constructor(options: MaintenanceOptions) {
    this.#options = options;
    this.#since = this.#read();
  }

  get since(): string | null {
    return this.#since;
  }

  /** The explanation that operators and load balancers see during maintenance; otherwise undefined. */
  get reason(): string | undefined {
    return this.#since === null
      ? undefined
      : `${IN_MAINTENANCE} since ${this.#since}, until "${commandText('maintenance off')}"`;
  }

  /** The error that a connecting client receives during maintenance; otherwise undefined. */
  get refusal(): PgError | undefined {
    if (this.#since === null) return undefined;
    return this.#error('57P03', 'the database system is not accepting connections');
  }

  /** Checks whether the maintenance file has been created or removed, and acts on the change. Called periodically. */
  poll(): void {
    const since = this.#read();
    if (since === this.#since) return;
    const { log, listener } = this.#options;
    const hasBegun = this.#since === null;
    this.#since = since;
    if (since === null) {
      clearTimeout(this.#draining);
      log.warn('maintenance has ended: this node accepts clients again');
    } else if (hasBegun) {
      log.warn('maintenance has begun: sessions end with their transactions, and new ones are refused');
      const error = this.#error('57P01', 'terminating connection due to administrator command');
      this.#draining = setTimeout(() => listener().drain(error), GRACE_PERIOD);
    }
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
      detail: `Node ${node} is in maintenance.`,
      hint: `Connect to another node${others.length === 0 ? '' : `: ${others.join(' or ')}`}.`,
    });
  }
}
