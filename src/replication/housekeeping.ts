import type { ErrorReport } from '../commit/core/types.ts';
import { PgError } from '../runtime/errors.ts';
import type { LogIndex } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { periodically } from '../runtime/periodic.ts';
import type { DatabaseReplica } from './database-replica.ts';
import { Sweeper, type SweeperOptions } from './commit/sweeper.ts';
import { decoderDeadlock } from './decode/decoder-blockers.ts';

export interface HousekeepingOptions {
  /** By key, the first one first; undefined while PostgreSQL can't be used. */
  readonly databases: () => Databases | undefined;
  /** Whether it is known what PostgreSQL has: not while it is being looked at anew. */
  readonly isKnown: () => boolean;
  /** See LocalReplicaOptions. */
  readonly isAbandoned: SweeperOptions['isAbandoned'];
  readonly neededHistory: () => LogIndex;
  readonly noteCommitted: () => Promise<void>;
  /** What to tell when PostgreSQL as it is connected to now turns out to be of no use. */
  readonly unusable: () => (error: Error) => void;
  readonly abortBackend: (pid: number, error: ErrorReport) => Promise<boolean>;
  readonly log: Logger;
}

const INTERVAL = 5000;
const STANDBY_INTERVAL = 1000;
const DEADLOCK_INTERVAL = 1000;
/**
 * A database that rests is seen to once in so many rounds: the questions of dozens of them would keep PostgreSQL busy.
 */
const RESTING_ROUNDS = 6;

type Databases = ReadonlyMap<string, DatabaseReplica>;

/** What has to be seen to in the local PostgreSQL from time to time, whatever is asked of it. */
export class Housekeeping {
  readonly #options: HousekeepingOptions;
  readonly #stops: (() => void)[] = [];
  readonly #sweeper: Sweeper;
  #fixingGuards = false;
  #round = 0;
  /** By the database's key. */
  #retainedWal = new Map<string, readonly (readonly [slot: string, bytes: number])[]>();

  constructor(options: HousekeepingOptions) {
    this.#options = options;
    const { databases, isKnown, isAbandoned, log } = options;
    this.#sweeper = new Sweeper({
      databases: () => (isKnown() ? this.#due(databases() ?? new Map()) : []),
      isAbandoned,
      log,
    });
  }

  start(): void {
    this.#stops.push(periodically(INTERVAL, () => this.#seeToAll()));
    this.#stops.push(periodically(STANDBY_INTERVAL, () => void this.#checkStandbys()));
    this.#stops.push(periodically(DEADLOCK_INTERVAL, () => void this.#unblockDecoders()));
  }

  #seeToAll(): void {
    this.#round += 1;
    void this.#sweeper.sweep();
    void this.#advanceHistory();
    void this.fixGuards((databases) => this.#due(databases));
    void this.#noteProgress();
  }

  /** Those whose turn it is in this round. */
  #due(databases: Databases): Databases {
    return new Map([...databases].filter(([, { rests }], i) => !rests || (this.#round + i) % RESTING_ROUNDS === 0));
  }

  stop(): void {
    for (const stop of this.#stops) stop();
  }

  /** Bytes of WAL that PostgreSQL keeps for each of this program's slots. */
  get retainedWal(): ReadonlyMap<string, number> {
    return new Map([...this.#retainedWal.values()].flat());
  }

  async #advanceHistory(): Promise<void> {
    const databases = this.#options.databases();
    if (databases === undefined) return;
    for (const name of this.#retainedWal.keys()) if (!databases.has(name)) this.#retainedWal.delete(name);
    const needed = this.#options.neededHistory();
    for (const [name, database] of this.#due(databases)) {
      try {
        await database.history.advance(needed);
        this.#retainedWal.set(name, await database.history.retainedWal());
      } catch (error) {
        this.#options.log.warn({ err: error, database: name }, 'could not advance the history slot');
      }
    }
  }

  async #noteProgress(): Promise<void> {
    const { databases, isKnown, noteCommitted, log } = this.#options;
    if (databases() === undefined || !isKnown()) return;
    try {
      await noteCommitted();
    } catch (error) {
      log.warn({ err: error }, 'could not record the commit position');
    }
  }

  /** The setting may be changed at any time, and nothing that waits for it would ever say why. */
  async #checkStandbys(): Promise<void> {
    const [home] = this.#options.databases()?.values() ?? [];
    const unusable = this.#options.unusable();
    await (home as DatabaseReplica | undefined)?.refuseOwnStandby().catch((error: unknown) => {
      if (error instanceof PgError && error.sqlstate === '55000') unusable(error);
    });
  }

  async #unblockDecoders(): Promise<void> {
    const { databases, abortBackend, log } = this.#options;
    const first = [...(databases()?.values() ?? [])].at(0);
    if (first === undefined) return;
    try {
      for (const blocker of await first.lockQueries.decoderBlockers())
        await abortBackend(blocker.pid, decoderDeadlock(blocker));
    } catch (error) {
      log.warn({ err: error }, 'could not query the locks that decoders wait for');
    }
  }

  async fixGuards(which = (all: Databases): Databases => all): Promise<void> {
    const databases = this.#options.databases();
    if (databases === undefined || this.#fixingGuards) return;
    this.#fixingGuards = true;
    try {
      for (const database of which(databases).values()) await database.fixGuard();
    } catch (error) {
      this.#options.log.warn({ err: error }, 'could not install the guard on all tables');
    } finally {
      this.#fixingGuards = false;
    }
  }
}
