import pLimit from 'p-limit';
import pTimeout from 'p-timeout';
import type { CommitPause, Committer } from '../../commit/committer.ts';
import { CommitProgress, type LanePositions } from '../../commit/core/commit-progress.ts';
import type { LogIndex } from '../../runtime/ids.ts';
import { highestPositions } from './commit-origins.ts';

/** The result of a read during a pause of commits, and the log index up to which all entries were committed then. */
export interface PausedRead<T> {
  readonly index: LogIndex;
  readonly found: T;
}

/** A point in the log at which a pause begins. Nodes that are given the same point pause with the same data. */
export interface PausePoint {
  /** The pause begins just before the first commit beyond this log index. */
  readonly after: number;
  /** The milliseconds after which the pause begins even without such a commit. */
  readonly timeout: number;
}

export interface CommitPausesOptions {
  readonly committer: Committer;
  /** A counter that changes whenever the proxy reconnects to PostgreSQL. Undefined while it is disconnected. */
  readonly generation: () => number | undefined;
  /** The log index up to which all entries are known to be committed. */
  readonly committed: () => LogIndex;
  /** Reads the positions of the committers' replication origins in each database. */
  readonly positions: () => Promise<readonly ReadonlyMap<number, LanePositions>[]>;
}

/** Pauses commits on the local PostgreSQL, so that a caller can read the exact state at one log index. */
export class CommitPauses {
  readonly #options: CommitPausesOptions;
  /** Serializes the pauses. If two overlapped, the end of the first would resume commits during the second. */
  readonly #queue = pLimit(1);
  #scheduled: { readonly after: number; readonly begin: () => void } | undefined;

  constructor(options: CommitPausesOptions) {
    this.#options = options;
  }

  /**
   * Runs `read` while commits are paused. Returns its result with a log index: exactly the entries up to that index are
   * committed. Rejects after `limit` milliseconds. Commits then resume, and anything that `read` saw must be discarded.
   */
  run<T>(limit: number, read: () => Promise<T>): Promise<PausedRead<T>> {
    return this.runAt(undefined, limit, async (index) => {
      const found = await read();
      const { highest } = new CommitProgress(highestPositions(await this.#options.positions()));
      if (highest > index) throw new Error(`entry ${highest} is committed, and some before it are not`);
      return { index, found };
    });
  }

  /**
   * Like `run`, but commits continue until `point`. `read` gets the index up to which all entries are committed, and
   * must itself check that no later entry was committed before a crash.
   */
  runAt<T>(point: PausePoint | undefined, limit: number, read: (index: LogIndex) => Promise<T>): Promise<T> {
    return this.#queue(() => this.#pause(point, limit, read));
  }

  /** Must be called just before the committer receives the entry at `index`. */
  beforeCommit(index: LogIndex): void {
    if (this.#scheduled !== undefined && index > this.#scheduled.after) this.#scheduled.begin();
  }

  async #pause<T>(point: PausePoint | undefined, limit: number, read: (index: LogIndex) => Promise<T>): Promise<T> {
    const { committer, generation, committed } = this.#options;
    const before = generation();
    if (before === undefined) throw new Error('the local PostgreSQL is not connected');
    const pause = point === undefined ? committer.pause() : await this.#pauseAt(point);
    const end = performance.now() + limit;
    const message = 'could not pause commits for long enough';
    let seen: T;
    let wasPaused = false;
    try {
      await pTimeout(pause.idle, { milliseconds: Math.max(limit, 1), message });
      seen = await pTimeout(read(committed()), { milliseconds: Math.max(end - performance.now(), 1), message });
    } finally {
      wasPaused = pause.release();
    }
    if (!wasPaused || generation() !== before) throw new Error('the connection to PostgreSQL was reset meanwhile');
    return seen;
  }

  #pauseAt({ after, timeout }: PausePoint): Promise<CommitPause> {
    return new Promise((resolve) => {
      const begin = (): void => {
        clearTimeout(timer);
        this.#scheduled = undefined;
        resolve(this.#options.committer.pause());
      };
      const timer = setTimeout(begin, timeout);
      this.#scheduled = { after, begin };
    });
  }
}
