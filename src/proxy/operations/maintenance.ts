import { statSync } from 'node:fs';
import { join } from 'node:path';
import type { Config } from '../../config/schema.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Logger } from '../../runtime/log.ts';
import type { Listener } from '../../session/frontend/listener.ts';
import { commandText } from '../../runtime/command-text.ts';

/**
 * In `data_dir` while the node is in maintenance, so that a restart does not end it. Written and removed by `pgmm
 * maintenance`.
 */
export const MAINTENANCE_FILE = 'maintenance';

/** How that begins among the reasons of `/status`. */
export const IN_MAINTENANCE = 'it is in maintenance';

/**
 * Milliseconds for which sessions go on as usual: short ones end by themselves, and one that has just connected is
 * served.
 */
const GRACE = 1000;

export interface MaintenanceOptions {
  readonly config: Pick<Config, 'node' | 'nodes' | 'dataDir'>;
  readonly listener: () => Pick<Listener, 'drain'>;
  readonly log: Logger;
}

/** Keeps clients away from this node, which stays a member and replays what the others write. */
export class Maintenance {
  readonly #options: MaintenanceOptions;
  /** When it began, ISO 8601; null while there is none. */
  #since: string | null;
  #draining: NodeJS.Timeout | undefined;

  constructor(options: MaintenanceOptions) {
    this.#options = options;
    this.#since = this.#read();
  }

  get since(): string | null {
    return this.#since;
  }

  /** For operators and load balancers; undefined while clients are taken. */
  get reason(): string | undefined {
    return this.#since === null
      ? undefined
      : `${IN_MAINTENANCE} since ${this.#since}, until "${commandText('maintenance off')}"`;
  }

  /** What a client is told that connects now; undefined while clients are taken. */
  get refusal(): PgError | undefined {
    if (this.#since === null) return undefined;
    return this.#error('57P03', 'the database system is not accepting connections');
  }

  /** To be called often: whether somebody has begun or ended it. */
  look(): void {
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
      this.#draining = setTimeout(() => listener().drain(error), GRACE);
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
