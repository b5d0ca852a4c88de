/** The flush time is estimated as the fastest of this many recent commits, because load slows some of them down. */
const SAMPLES = 8;
/** The minimum flush time, in milliseconds, at which it pays to wait for other commits. */
const MIN_FLUSH_TIME = 2;
/** The delay is this fraction of the flush time, but at most MAX_DELAY milliseconds. */
const DELAY_FRACTION = 1 / 6;
const MAX_DELAY = 2;

/**
 * Computes `commit_delay` for the sessions that commit a group's transactions in parallel, so that they share one WAL
 * flush. Without a delay, the first session flushes alone. The others must wait for that flush and then for a second
 * one.
 */
export class CommitDelay {
  readonly #times: number[] = [];

  /** Records the duration of a single commit. */
  record(milliseconds: number): void {
    if (this.#times.push(milliseconds) > SAMPLES) this.#times.shift();
  }

  get microseconds(): number {
    const flush = this.#times.length < SAMPLES ? 0 : Math.min(...this.#times);
    return flush < MIN_FLUSH_TIME ? 0 : Math.round(1000 * Math.min(flush * DELAY_FRACTION, MAX_DELAY));
  }
}
