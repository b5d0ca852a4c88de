/** The milliseconds over which rates and delays are considered. */
const WINDOW = 1000;
/** The bytes per millisecond from which a node does bulk work. */
const BULK_WAL = 4000;
const BULK_TRAFFIC = 1000;
/** The latency in milliseconds that bulk work explains, because it fills the queues of disks and networks. */
const BULK_ALLOWANCE = 750;
/** A proxy that gets this share of a processor is late because it is busy, and not because it is starved. */
const BUSY_SHARE = 0.06;
/** The number of event-loop iterations that one check can span. */
const ITERATIONS = 4;

/** A commit waits for the flush in progress, and then for its own. */
const COMMIT_FLUSHES = 2;
/** PostgreSQL flushes once to end a WAL segment and four times to create the next, while all commits wait. */
const SEGMENT_FLUSHES = 5;

/**
 * Returns the part of a commit's latency that is not due to new WAL segments, of which `segments` were begun meanwhile.
 * During a batch every commit meets one, which would make the disk seem several times slower than it is.
 */
export const withoutSegmentSwitches = (latency: number, segments: number): number =>
  (latency * COMMIT_FLUSHES) / (COMMIT_FLUSHES + SEGMENT_FLUSHES * segments);

/** The readings of the last `window` milliseconds, and the one before. */
class Readings {
  readonly #window: number;
  readonly #readings: { readonly at: number; readonly value: number }[] = [];

  constructor(window = WINDOW) {
    this.#window = window;
  }

  add(at: number, value: number): void {
    this.#readings.push({ at, value });
    while (at - (this.#readings.at(1)?.at ?? at) >= this.#window) this.#readings.shift();
  }

  /** The increase per millisecond. */
  get rate(): number {
    const [first, last] = [this.#readings.at(0), this.#readings.at(-1)];
    return first === undefined || last === undefined ? 0 : (last.value - first.value) / Math.max(1, last.at - first.at);
  }

  get max(): number {
    return Math.max(0, ...this.#readings.map(({ value }) => value));
  }
}

/**
 * Estimates how much latency a node's own work explains. Excluding a node for such latency would abort the work, or
 * move it to the next node. All times are in milliseconds.
 */
export class Workload {
  readonly #wal = new Readings();
  readonly #traffic = new Readings();
  readonly #processor = new Readings();
  readonly #lag = new Readings(3 * WINDOW);
  #isServerBusy = false;
  #measuredAt = -Infinity;

  /** `isBulk` is true during an index build, a table rewrite, a base backup, or the I/O of a checkpoint. */
  onServer(now: number, walPosition: number, isBulk: boolean): void {
    this.#wal.add(now, walPosition);
    this.#isServerBusy = isBulk || this.#wal.rate >= BULK_WAL;
  }

  /** `processorTime` and `peerBytes` are totals, and `lag` is the delay of a timer. */
  onProxy(now: number, processorTime: number, peerBytes: number, lag: number): void {
    this.#processor.add(now, processorTime);
    this.#traffic.add(now, peerBytes);
    this.#lag.add(now, lag);
    this.#measuredAt = now;
  }

  allowance(now: number): number {
    // The checks have ended, so the readings are outdated.
    if (now - this.#measuredAt > 10 * WINDOW) {
      this.#isServerBusy = false;
      return 0;
    }
    const isBulk = this.#isServerBusy || this.#traffic.rate >= BULK_TRAFFIC;
    return (isBulk ? BULK_ALLOWANCE : 0) + (this.#processor.rate >= BUSY_SHARE ? ITERATIONS * this.#lag.max : 0);
  }
}
