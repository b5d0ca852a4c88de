import { HybridClock } from '../../runtime/hybrid-clock.ts';
import { ZERO_LSN } from '../../runtime/ids.ts';
import type { Lsn } from '../../runtime/ids.ts';
import type { SafetyNames } from '../../sql/names.ts';
import type { News, Report, Settings, Standing, ToCore } from '../calls.ts';
import type { Stamp } from '../stamp.ts';

/** What a worker has of one database. */
interface Copy {
  readonly number: number;
  readonly safety: SafetyNames;
  /** At which the core has confirmed it. */
  readonly stamp: number;
}

/**
 * A worker's copy of what sessions ask about before every statement. It is as new as the input that a session is
 * dealing with: the stamp is read after that has arrived, and the core is asked only where the stamp has moved.
 */
export class Mirror {
  readonly clock = new HybridClock(
    () => Date.now(),
    () => performance.now(),
  );
  readonly #core: ToCore;
  readonly #stamp: Pick<Stamp, 'read'>;
  readonly #databases = new Map<string, Copy>();
  readonly #positions = new Map<string, Lsn>();
  #seen: number | undefined;
  #isChecked = false;
  #standing!: Standing;
  #settings!: Settings;
  #settingsNumber = 0;
  #unanswered = 0;

  constructor(core: ToCore, stamp: Pick<Stamp, 'read'>) {
    this.#core = core;
    this.#stamp = stamp;
  }

  /** To be called when some input has arrived, before it is dealt with. */
  doubt(): void {
    this.#isChecked = false;
  }

  get standing(): Standing {
    this.#check();
    return this.#standing;
  }

  /** The same object until they change. */
  get settings(): Settings {
    this.#check();
    return this.#settings;
  }

  /** The core has left a report unanswered until the next one: it may stand still, and notice nothing. */
  get isCoreSilent(): boolean {
    return this.#unanswered > 1;
  }

  /** The same object until they change. Undefined while the database is not connected. */
  safety(database: string): SafetyNames | undefined {
    const stamp = this.#check();
    const copy = this.#databases.get(database);
    if (copy?.stamp === stamp) return copy.safety;
    const edition = this.#core.ask('safety', database, copy?.number ?? 0);
    const safety = edition === undefined ? undefined : (edition.value ?? copy?.safety);
    if (edition === undefined || safety === undefined) this.#databases.delete(database);
    else this.#databases.set(database, { number: edition.number, safety, stamp });
    return safety;
  }

  /** See LockCarrier: an older one only has more of the WAL searched. */
  position(database: string): Lsn {
    this.#check();
    if (!this.#positions.has(database)) this.hear([database], this.#core.ask('news', [database]));
    return this.#positions.get(database) ?? ZERO_LSN;
  }

  hear(databases: readonly string[], { clock, positions }: News): void {
    this.clock.receive(clock);
    for (const [i, database] of databases.entries())
      if (positions[i] === ZERO_LSN) this.#positions.delete(database);
      else this.#positions.set(database, positions[i]);
  }

  /** To be called at intervals. */
  async report(report: Report): Promise<void> {
    const databases = [...this.#positions.keys()];
    this.#unanswered++;
    this.hear(databases, await this.#core.request('report', report, databases));
    this.#unanswered--;
  }

  /** Answers the stamp. */
  #check(): number {
    if (this.#isChecked && this.#seen !== undefined) return this.#seen;
    const stamp = this.#stamp.read();
    if (stamp !== this.#seen) this.#renew();
    this.#seen = stamp;
    this.#isChecked = true;
    return stamp;
  }

  #renew(): void {
    const { standing, settings, clock } = this.#core.ask('state', this.#settingsNumber);
    this.#standing = standing;
    this.#settings = settings.value ?? this.#settings;
    this.#settingsNumber = settings.number;
    this.clock.receive(clock);
    // Databases may have been dropped.
    this.#positions.clear();
  }
}
