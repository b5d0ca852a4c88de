import type { SafetyNames } from '../../sql/names.ts';
import type { Versioned, Settings, MirroredState, StateCalls } from '../calls.ts';
import type { CorePorts } from './ports.ts';

/** Serves the state that every worker caches (remote/mirror.ts), and detects its changes. */
export class ServedState {
  readonly #ports: CorePorts;
  readonly #changed: () => void;
  readonly #numbers = new WeakMap<Settings | SafetyNames, number>();
  #lastNumber = 0;
  #settings: Settings;
  #state: MirroredState | undefined;

  /** `changed` is called when the workers' caches become stale. */
  constructor(ports: CorePorts, settings: Settings, changed: () => void) {
    this.#ports = ports;
    this.#settings = settings;
    this.#changed = changed;
  }

  readonly calls: StateCalls = {
    state: (known) => ({
      state: this.refresh(),
      settings: this.#versioned(this.#settings, known),
      clock: this.#ports.commits.readClock(),
    }),
    safety: (database, known) => {
      const safety = this.#ports.knownSafety(database);
      return safety === undefined ? undefined : this.#versioned(safety, known);
    },
    readings: (databases) => ({
      clock: this.#ports.commits.readClock(),
      positions: databases.map((database) => this.#ports.locks.position(database)),
    }),
  };

  /**
   * Reads the node's state, and invalidates the workers' caches if it differs. Call it whenever the state may have
   * changed.
   */
  refresh(): MirroredState {
    const { commits } = this.#ports;
    const before = this.#state;
    const now: MirroredState = {
      isWritable: commits.isWritable && !commits.hasUnreadyDatabase,
      isReadable: commits.readRefusal() === undefined,
      isFollower: commits.isFollower,
      epoch: commits.epoch,
      canCommitUnprepared: commits.canCommitUnprepared(),
      hasLease: commits.lease.isAvailable,
      migrating: commits.lease.migrations.databases,
      headStartEdition: commits.lease.headStarts.edition,
    };
    this.#state = now;
    if (before !== undefined && !isSame(before, now)) this.#changed();
    return now;
  }

  renew(settings: Partial<Settings>): void {
    this.#settings = { ...this.#settings, ...settings };
    this.#changed();
  }

  #versioned<Value extends Settings | SafetyNames>(value: Value, known: number): Versioned<Value> {
    const number = this.#numbers.get(value) ?? ++this.#lastNumber;
    this.#numbers.set(value, number);
    return number === known ? { number } : { number, value };
  }
}

const isSame = (a: MirroredState, b: MirroredState): boolean =>
  a.isWritable === b.isWritable &&
  a.isReadable === b.isReadable &&
  a.epoch === b.epoch &&
  a.canCommitUnprepared === b.canCommitUnprepared &&
  a.hasLease === b.hasLease &&
  a.headStartEdition === b.headStartEdition &&
  a.migrating === b.migrating;
