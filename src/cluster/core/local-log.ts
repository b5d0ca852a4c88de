import { CommitQueue } from '../../commit/core/commit-queue.ts';
import { LogState, type LogSnapshot } from '../../commit/core/log-state.ts';
import type { LogIndex } from '../../runtime/ids.ts';

/** How far this node has read the decision log, and how far its server has committed it. */
export class LocalLog {
  readonly queue: CommitQueue;
  /**
   * The last log index on disk when the proxy started. Any admission of this node at or before that index belongs to an
   * earlier proxy process.
   */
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

  /**
   * Whether a Raft snapshot has replaced COMMIT entries that this node never read and has yet to fetch. During such a
   * gap, a transaction may be committed although this node knows no entry for it.
   */
  get hasGap(): boolean {
    return !this.queue.isComplete;
  }

  /** The index up to which this node knows every entry. It stays behind `state.index` as long as `hasGap` is true. */
  get readUpTo(): LogIndex {
    return this.#readUpTo;
  }

  /**
   * The index of the last entry whose effect a local transaction can have seen. Peers reach this index before they
   * replay the transaction. The ROLLBACK of a client-prepared transaction counts too: a peer that has not read it still
   * holds that transaction's locks, and would vote against the next writer of those rows.
   */
  get dependsOn(): LogIndex {
    return Math.max(this.queue.dispatched, this.#lastRollback) as LogIndex;
  }

  onRollback(index: LogIndex): void {
    this.#lastRollback = index;
  }

  /** Advances `readUpTo` to the last applied entry. Does nothing and returns false while entries are missing. */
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
