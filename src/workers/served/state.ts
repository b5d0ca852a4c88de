import type { SafetyNames } from '../../sql/names.ts';
import type { Edition, Settings, Standing, StateCalls } from '../calls.ts';
import type { CorePorts } from './ports.ts';

/** Serves the state that every worker caches (remote/mirror.ts), and detects its changes. */
export class ServedState {
  readonly #ports: CorePorts;
  readonly #changed: () => void;
  readonly #numbers = new WeakMap<Settings | SafetyNames, number>();
  #lastNumber = 0;
  #settings: Settings;
  #standing: Standing | undefined;

  /** `changed` is called when the workers' caches become stale. */
  constructor(ports: CorePorts, settings: Settings, changed: () => void) {
    this.#ports = ports;
    this.#settings = settings;
    this.#changed = changed;
  }

  readonly calls: StateCalls = {
    state: (known) => ({
      standing: this.look(),
      settings: this.#edition(this.#settings, known),
      clock: this.#ports.commits.readClock(),
    }),
    safety: (database, known) => {
      const safety = this.#ports.knownSafety(database);
      return safety === undefined ? undefined : this.#edition(safety, known);
    },
    news: (databases) => ({
      clock: this.#ports.commits.readClock(),
      positions: databases.map((database) => this.#ports.locks.position(database)),
    }),
  };

  /**
   * Reads the node's state, and invalidates the workers' caches if it differs. Call it whenever the state may have
   * changed.
   */
  look(): Standing {
    const { commits, ddl } = this.#ports;
    const before = this.#standing;
    const now: Standing = {
      isWritable: commits.isWritable,
      isReadable: commits.readRefusal() === undefined,
      epoch: commits.epoch,
      canHold: commits.canHold(),
      hasLease: commits.lease.isAvailable,
      hasScopes: commits.lease.claims !== undefined,
      migrating: commits.lease.migrations?.databases,
      inBlocks: ddl.sequences.inBlocks(),
      frontsEdition: ddl.fronts.edition,
    };
    this.#standing = now;
    if (before !== undefined && !isSame(before, now)) this.#changed();
    return now;
  }

  renew(settings: Settings): void {
    this.#settings = settings;
    this.#changed();
  }

  #edition<Value extends Settings | SafetyNames>(value: Value, known: number): Edition<Value> {
    const number = this.#numbers.get(value) ?? ++this.#lastNumber;
    this.#numbers.set(value, number);
    return number === known ? { number } : { number, value };
  }
}

const isSame = (a: Standing, b: Standing): boolean =>
  a.isWritable === b.isWritable &&
  a.isReadable === b.isReadable &&
  a.epoch === b.epoch &&
  a.canHold === b.canHold &&
  a.hasLease === b.hasLease &&
  a.hasScopes === b.hasScopes &&
  a.migrating === b.migrating &&
  a.inBlocks === b.inBlocks;
