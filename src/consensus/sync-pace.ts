/** The limits, in milliseconds, on how long a sync may block the event loop: on average, and in a single call. */
const MEAN_LIMIT = 0.5;
const SINGLE_LIMIT = 5;
/** After either limit is exceeded, this many syncs run in the thread pool. Then the event loop is tried again. */
const THREAD_POOL_SYNCS = 1000;
/** The weight of the latest sync in the moving average. */
const WEIGHT = 0.1;

/**
 * Chooses whether the next fdatasync runs on the event loop or in the thread pool. On a disk with a non-volatile cache,
 * a sync takes about 0.1 ms, and the trip through the thread pool takes several times as long. On other disks a sync
 * takes milliseconds, which is too long to block the event loop.
 */
export class SyncPace {
  #mean = 0;
  #threadPoolSyncsLeft = 0;

  /** Whether to run the next sync on the event loop. If so, the caller must pass its duration to `recordDuration`. */
  useEventLoop(): boolean {
    if (this.#threadPoolSyncsLeft === 0) return true;
    this.#threadPoolSyncsLeft -= 1;
    return false;
  }

  /** Records the duration of a sync that ran on the event loop. */
  recordDuration(milliseconds: number): void {
    this.#mean += (milliseconds - this.#mean) * WEIGHT;
    if (milliseconds <= SINGLE_LIMIT && this.#mean <= MEAN_LIMIT) return;
    this.#threadPoolSyncsLeft = THREAD_POOL_SYNCS;
    this.#mean = 0;
  }
}
