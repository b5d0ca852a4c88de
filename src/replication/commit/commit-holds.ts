import type { Committer } from '../../commit/committer.ts';
import { CommitProgress, type LanePositions } from '../../commit/core/commit-progress.ts';
import { deadline } from '../../runtime/deadline.ts';
import type { LogIndex } from '../../runtime/ids.ts';
import { furthest } from './commit-origins.ts';

/** The result of a read during a pause of commits, and the log index up to which all entries were committed then. */
export interface HeldLook<T> {
  readonly index: LogIndex;
  readonly found: T;
}

export interface CommitHoldsOptions {
  readonly committer: Committer;
  /** A counter that changes whenever the proxy reconnects to PostgreSQL. Undefined while it is disconnected. */
  readonly generation: () => number | undefined;
  /** The log index up to which all entries are known to be committed. */
  readonly committed: () => LogIndex;
  /** Reads the positions of the committers' replication origins in each database. */
  readonly positions: () => Promise<readonly ReadonlyMap<number, LanePositions>[]>;
}

/** Pauses commits on the local PostgreSQL, so that a caller can read the exact state at one log index. */
export class CommitHolds {
  readonly #options: CommitHoldsOptions;
  /** Serializes the pauses. If two overlapped, the end of the first would resume commits during the second. */
  #last: Promise<unknown> = Promise.resolve();

  constructor(options: CommitHoldsOptions) {
    this.#options = options;
  }

  /**
   * Runs `read` while commits are paused. Returns its result with a log index: exactly the entries up to that index are
   * committed. Rejects after `limit` milliseconds. Commits then resume, and anything that `read` saw must be discarded.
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
