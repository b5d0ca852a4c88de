import type { Committer } from '../../commit/committer.ts';
import { CommitProgress, type LanePositions } from '../../commit/core/commit-progress.ts';
import { deadline } from '../../runtime/deadline.ts';
import type { LogIndex } from '../../runtime/ids.ts';
import { furthest } from './commit-origins.ts';

/** What was seen while nothing was committed, and the index up to which everything was. */
export interface HeldLook<T> {
  readonly index: LogIndex;
  readonly found: T;
}

export interface CommitHoldsOptions {
  readonly committer: Committer;
  /** Changes when PostgreSQL is connected to anew; undefined while it is not in use. */
  readonly generation: () => number | undefined;
  /** Everything up to here was seen to be committed. */
  readonly committed: () => LogIndex;
  /** What the origins of each database's committers say. */
  readonly positions: () => Promise<readonly ReadonlyMap<number, LanePositions>[]>;
}

/**
 * Moments in which nothing is committed in the local PostgreSQL, for whoever needs to see exactly what a log entry
 * leaves behind.
 */
export class CommitHolds {
  readonly #options: CommitHoldsOptions;
  /** One hold at a time: the end of one would be the end of another. */
  #last: Promise<unknown> = Promise.resolve();

  constructor(options: CommitHoldsOptions) {
    this.#options = options;
  }

  /**
   * Runs `look` in such a moment, and gives what it gives with the index up to which everything is committed, and
   * nothing beyond. Rejects when it is not done within `limit` milliseconds; commits go on then, and what it saw must
   * not be used.
   */
  run<T>(limit: number, look: () => Promise<T>): Promise<HeldLook<T>> {
    const held = this.#last.then(() => this.#hold(limit, look));
    this.#last = held.catch(() => undefined);
    return held;
  }

  async #hold<T>(limit: number, look: () => Promise<T>): Promise<HeldLook<T>> {
    const { committer, generation } = this.#options;
    const before = generation();
    if (before === undefined) throw new Error('the local PostgreSQL is not connected');
    const hold = committer.hold();
    const late = deadline(limit, 'could not pause commits for long enough');
    let seen: HeldLook<T>;
    let wasHeld = false;
    try {
      seen = await Promise.race([this.#lookAfter(hold.quiet, look), late.passed]);
    } finally {
      late.clear();
      wasHeld = hold.release();
    }
    if (!wasHeld || generation() !== before) throw new Error('the connection to PostgreSQL was reset meanwhile');
    return seen;
  }

  async #lookAfter<T>(quiet: Promise<void>, look: () => Promise<T>): Promise<HeldLook<T>> {
    await quiet;
    const index = this.#options.committed();
    const found = await look();
    const { highest } = new CommitProgress(furthest(await this.#options.positions()));
    if (highest > index) throw new Error(`entry ${highest} is committed, and some before it are not`);
    return { index, found };
  }
}
