import type { ErrorReport } from '../commit/core/types.ts';
import { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { periodically } from '../runtime/periodic.ts';
import type { DatabaseReplica } from './database-replica.ts';
import { Sweeper, type SweeperOptions } from './commit/sweeper.ts';
import { decoderDeadlock, OWN_ROW_TYPE } from './decode/decoder-blockers.ts';

export interface HousekeepingOptions {
  /** Returns the databases by key, beginning with the first database; undefined while PostgreSQL is unavailable. */
  readonly databases: () => Databases | undefined;
  /** Whether the proxy knows what PostgreSQL has committed and prepared. False while it is reading that state. */
  readonly isKnown: () => boolean;
  /** Whether a prepared transaction originated on this node, has no session waiting for it, and can never commit. */
  readonly isAbandoned: SweeperOptions['isAbandoned'];
  readonly neededHistory: () => LogIndex;
  readonly persistCommitted: () => Promise<void>;
  /**
   * Returns a callback that reports PostgreSQL as unusable. The callback does nothing if the proxy has reconnected in
   * the meantime.
   */
  readonly unusable: () => (error: Error) => void;
  readonly abortBackend: (pid: number, error: ErrorReport) => Promise<boolean>;
  /** Aborts a prepared transaction if it cannot commit without the local decoder. Any other ends by itself. */
  readonly abortUndecoded: (gid: Gid, error: ErrorReport) => void;
  readonly log: Logger;
}

const INTERVAL = 5000;
const STANDBY_INTERVAL = 1000;
const DEADLOCK_INTERVAL = 1000;
/**
 * A database whose decoding is suspended is maintained only once in this many rounds. Otherwise the queries for dozens
 * of idle databases would keep PostgreSQL busy.
 */
const SUSPENDED_ROUNDS = 6;

type Databases = ReadonlyMap<string, DatabaseReplica>;

/** Runs the periodic maintenance of the local PostgreSQL, such as advancing the history slots. */
export class Housekeeping {
  readonly #options: HousekeepingOptions;
  readonly #stops: (() => void)[] = [];
  readonly #sweeper: Sweeper;
  #fixingGuards = false;
  #round = 0;
  /** The bytes of WAL that each slot retains, by database key. */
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
    this.#stops.push(periodically(INTERVAL, () => this.#runRound()));
    this.#stops.push(periodically(STANDBY_INTERVAL, () => void this.#checkStandbys()));
    this.#stops.push(periodically(DEADLOCK_INTERVAL, () => void this.#unblockDecoders()));
  }

  #runRound(): void {
    this.#round += 1;
    void this.#sweeper.sweep();
    void this.#advanceHistory();
    void this.fixGuards((databases) => this.#due(databases));
    void this.#persistProgress();
  }

  /** Returns the databases to maintain in this round. */
  #due(databases: Databases): Databases {
    return new Map(
      [...databases].filter(([, { isSuspended }], i) => !isSuspended || (this.#round + i) % SUSPENDED_ROUNDS === 0),
    );
  }

  stop(): void {
    for (const stop of this.#stops) stop();
  }

  /** The bytes of WAL that each of the proxy's slots retains, by slot name. */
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

  async #persistProgress(): Promise<void> {
    const { databases, isKnown, persistCommitted, log } = this.#options;
    if (databases() === undefined || !isKnown()) return;
    try {
      await persistCommitted();
    } catch (error) {
      log.warn({ err: error }, 'could not record the commit position');
    }
  }

  /**
   * Checks that synchronous_standby_names does not match the proxy's walsenders, which would make writes hang without
   * an error. The check is repeated, because the setting can change at any time.
   */
  async #checkStandbys(): Promise<void> {
    const [firstDatabase] = this.#options.databases()?.values() ?? [];
    const unusable = this.#options.unusable();
    await (firstDatabase as DatabaseReplica | undefined)?.refuseOwnStandby().catch((error: unknown) => {
      if (error instanceof PgError && error.sqlstate === '55000') unusable(error);
    });
  }

  async #unblockDecoders(): Promise<void> {
    const { databases, abortBackend, abortUndecoded, log } = this.#options;
    const replicas = [...(databases()?.values() ?? [])];
    if (replicas.length === 0) return;
    try {
      for (const blocker of await replicas[0].lockQueries.decoderBlockers()) {
        const { pid, gid } = blocker;
        if (pid !== 0) await abortBackend(pid, decoderDeadlock(blocker));
        else if (gid !== null)
          abortUndecoded(gid, replicas.some((one) => one.isDecoding(gid)) ? OWN_ROW_TYPE : decoderDeadlock(blocker));
      }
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
