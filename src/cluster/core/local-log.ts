import { CommitQueue } from '../../commit/core/commit-queue.ts';
import { LogState, type LogSnapshot } from '../../commit/core/log-state.ts';
import type { LogIndex } from '../../runtime/ids.ts';

/** How far this node has read the decision log, and how far its server has committed it. */
export class LocalLog {
  readonly queue: CommitQueue;
  /** The last entry on this node's disk when the run began. An ADMIT up to there belongs to an earlier run. */
  readonly startedAt: LogIndex;
  readonly #recentCommits: number | undefined;
  #state: LogState;
  #readUpTo: LogIndex;
  #lastRollback = 0 as LogIndex;

  constructor(snapshot: LogSnapshot | undefined, startedAt: LogIndex, recentCommits: number | undefined) {
    this.startedAt = startedAt;
    this.#recentCommits = recentCommits;
    this.#state = snapshot === undefined ? new LogState(recentCommits) : LogState.restore(snapshot, recentCommits);
    this.#readUpTo = this.#state.index;
    this.queue = new CommitQueue(this.#state.lastCommit, this.#state.index);
  }

  get state(): LogState {
    return this.#state;
  }

  /** True while a snapshot hides COMMIT entries. A transaction that is not found may then still be committed. */
  get hasGap(): boolean {
    return !this.queue.isComplete;
  }

  /** Every entry up to here is known. It lags behind `state.index` while there is a gap. */
  get readUpTo(): LogIndex {
    return this.#readUpTo;
  }

  /**
   * The last entry whose effect a transaction can have seen by now. A ROLLBACK counts, because a node that has not read
   * it would vote against the transactions that have locked its rows since.
   */
  get dependsOn(): LogIndex {
    return Math.max(this.queue.handedOut, this.#lastRollback) as LogIndex;
  }

  onRollback(index: LogIndex): void {
    this.#lastRollback = index;
  }

  /** Advances `readUpTo`. Returns false if a gap prevents that. */
  markRead(): boolean {
    if (this.hasGap) return false;
    this.#readUpTo = this.#state.index;
    return true;
  }

  install(snapshot: LogSnapshot): void {
    this.#state = LogState.restore(snapshot, this.#recentCommits);
    this.queue.skip(this.#state.lastCommit, this.#state.index);
  }
}
