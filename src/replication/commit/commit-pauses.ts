import type { Committer } from '../../commit/committer.ts';
import { CommitProgress, type LanePositions } from '../../commit/core/commit-progress.ts';
import { deadline } from '../../runtime/deadline.ts';
import type { LogIndex } from '../../runtime/ids.ts';
import { highestPositions } from './commit-origins.ts';

/** The result of a read during a pause of commits, and the log index up to which all entries were committed then. */
export interface PausedRead<T> {
  readonly index: LogIndex;
  readonly found: T;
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
  #last: Promise<unknown> = Promise.resolve();

  constructor(options: CommitPausesOptions) {
    this.#options = options;
  }

  /**
   * Runs `read` while commits are paused. Returns its result with a log index: exactly the entries up to that index are
   * committed. Rejects after `limit` milliseconds. Commits then resume, and anything that `read` saw must be discarded.
   */
  run<T>(limit: number, read: () => Promise<T>): Promise<PausedRead<T>> {
    const result = this.#last.then(() => this.#pause(limit, read));
    this.#last = result.catch(() => undefined);
    return result;
  }

  async #pause<T>(limit: number, read: () => Promise<T>): Promise<PausedRead<T>> {
    const { committer, generation } = this.#options;
    const before = generation();
    if (before === undefined) throw new Error('the local PostgreSQL is not connected');
    const pause = committer.pause();
    const late = deadline(limit, 'could not pause commits for long enough');
    let seen: PausedRead<T>;
    let wasPaused = false;
    try {
      seen = await Promise.race([this.#readAfter(pause.idle, read), late.passed]);
    } finally {
      late.clear();
      wasPaused = pause.release();
    }
    if (!wasPaused || generation() !== before) throw new Error('the connection to PostgreSQL was reset meanwhile');
    return seen;
  }

  async #readAfter<T>(quiet: Promise<void>, read: () => Promise<T>): Promise<PausedRead<T>> {
    await quiet;
    const index = this.#options.committed();
    const found = await read();
    const { highest } = new CommitProgress(highestPositions(await this.#options.positions()));
    if (highest > index) throw new Error(`entry ${highest} is committed, and some before it are not`);
    return { index, found };
  }
}
