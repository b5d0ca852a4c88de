import { HybridClock } from '../../runtime/hybrid-clock.ts';
import { ZERO_LSN } from '../../runtime/ids.ts';
import type { Lsn } from '../../runtime/ids.ts';
import type { SafetyNames } from '../../sql/names.ts';
import type { TableFilter } from '../../sql/table-filter.ts';
import type { Readings, Report, Settings, MirroredState, ToCore } from '../calls.ts';
import type { Stamp } from '../stamp.ts';
import { toOwnTime } from '../machine-clock.ts';

type ReadStamp = Pick<Stamp, 'read' | 'provenUntil' | 'provenUntilWall' | 'hasCommitsInFlight' | 'tablesInFlight'>;

/** A worker's copy of the catalog facts that it needs to classify statements in one database. */
interface CachedSafety {
  readonly number: number;
  readonly safety: SafetyNames;
  /** The value of the core's change counter when this copy was last known to be current. */
  readonly stamp: number;
}

/**
 * A worker's cache of the core's state, which sessions read before every statement. The core increments a shared
 * counter, the stamp, at each change. The worker reads the stamp after input has arrived, and calls the core only if
 * the stamp has changed. The cache is therefore never older than the input that a session is handling.
 */
export class Mirror {
  readonly clock = new HybridClock(
    () => Date.now(),
    () => performance.now(),
  );
  readonly #core: ToCore;
  readonly #stamp: ReadStamp;
  readonly #databases = new Map<string, CachedSafety>();
  readonly #positions = new Map<string, Lsn>();
  #seen: number | undefined;
  #isChecked = false;
  #state!: MirroredState;
  #settings!: Settings;
  #settingsNumber = 0;
  #proof = { shared: -Infinity, own: -Infinity };

  constructor(core: ToCore, stamp: ReadStamp) {
    this.#core = core;
    this.#stamp = stamp;
  }

  /**
   * Marks the cache as possibly stale, so that the next read verifies it. Must be called whenever input arrives, before
   * the input is handled.
   */
  invalidate(): void {
    this.#isChecked = false;
  }

  get state(): MirroredState {
    this.#check();
    return this.#state;
  }

  /** Returns the same object until the settings change. */
  get settings(): Settings {
    this.#check();
    return this.#settings;
  }

  /** The end of the node's membership proof, on the clock of this process. */
  get provenUntil(): number {
    this.#check();
    // The monotonic clock may have stopped while the machine was suspended.
    if (Date.now() > this.#stamp.provenUntilWall) return -Infinity;
    const shared = this.#stamp.provenUntil;
    if (shared !== this.#proof.shared) this.#proof = { shared, own: toOwnTime(shared) };
    return this.#proof.own;
  }

  get hasCommitsInFlight(): boolean {
    this.#check();
    return this.#stamp.hasCommitsInFlight;
  }

  get tablesInFlight(): TableFilter {
    this.#check();
    return this.#stamp.tablesInFlight;
  }

  /**
   * Returns the catalog data for classifying statements, as the same object until the data changes. Undefined while the
   * core is not connected to the database.
   */
  safety(database: string): SafetyNames | undefined {
    const stamp = this.#check();
    const copy = this.#databases.get(database);
    if (copy?.stamp === stamp) return copy.safety;
    const edition = this.#core.callSync('safety', database, copy?.number ?? 0);
    const safety = edition === undefined ? undefined : (edition.value ?? copy?.safety);
    if (edition === undefined || safety === undefined) this.#databases.delete(database);
    else this.#databases.set(database, { number: edition.number, safety, stamp });
    return safety;
  }

  /** Returns the LSN from which to search the WAL for a transaction's locks. A stale LSN only lengthens that search. */
  position(database: string): Lsn {
    this.#check();
    if (!this.#positions.has(database)) this.updateReadings([database], this.#core.callSync('readings', [database]));
    return this.#positions.get(database) ?? ZERO_LSN;
  }

  updateReadings(databases: readonly string[], { clock, positions }: Readings): void {
    this.clock.receive(clock);
    for (const [i, database] of databases.entries())
      if (positions[i] === ZERO_LSN) this.#positions.delete(database);
      else this.#positions.set(database, positions[i]);
  }

  /** Sends the worker's counters to the core, and refreshes the clock and the WAL positions. Called periodically. */
  async report(report: Report): Promise<void> {
    const databases = [...this.#positions.keys()];
    this.updateReadings(databases, await this.#core.request('report', report, databases));
  }

  /** Reads and returns the core's change counter, and refreshes the cache if the counter has advanced. */
  #check(): number {
    if (this.#isChecked && this.#seen !== undefined) return this.#seen;
    const stamp = this.#stamp.read();
    if (stamp !== this.#seen) this.#refresh();
    this.#seen = stamp;
    this.#isChecked = true;
    return stamp;
  }

  #refresh(): void {
    const { state, settings, clock } = this.#core.callSync('state', this.#settingsNumber);
    this.#state = state;
    this.#settings = settings.value ?? this.#settings;
    this.#settingsNumber = settings.number;
    this.clock.receive(clock);
    // Discard the cached positions, because their databases may have been dropped.
    this.#positions.clear();
  }
}
