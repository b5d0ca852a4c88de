import { CommitProgress } from '../../commit/core/commit-progress.ts';
import type { LogIndex } from '../../runtime/ids.ts';

export interface ProvenCommitsOptions {
  /** The number of lanes (parallel committers), which is chosen whenever the proxy connects to PostgreSQL. */
  readonly lanes: () => number;
  /** Durably records in PostgreSQL that all entries up to `index` are committed. */
  readonly persist: (index: LogIndex) => Promise<void>;
}

/**
 * Tracks the log index up to which all entries are committed locally, in two forms:
 *
 * - `last` is the index that this process has observed.
 * - `proven` is the index that a restarted proxy could derive from PostgreSQL's replication origins.
 */
export class ProvenCommits {
  readonly #options: ProvenCommitsOptions;
  /** The log index up to which this process has seen all entries commit. */
  #last = 0 as LogIndex;
  /** The last index that was passed to `persist`. Indexes are persisted only if several committers run in parallel. */
  #persisted = 0 as LogIndex;
  /** The commit progress that was last read from PostgreSQL's replication origins. */
  #found = new CommitProgress([]);
  /** The last index that was committed while the node had only one committer. */
  #lastOfSingleLane = 0 as LogIndex;

  constructor(options: ProvenCommitsOptions) {
    this.#options = options;
  }

  get last(): LogIndex {
    return this.#last;
  }

  /**
   * After a restart, the replication origins would prove that all entries up to this log index are committed. Infinity
   * if they would prove every commit.
   */
  get proven(): LogIndex {
    return this.#options.lanes() === 1 ? this.#found.provenBy(this.#lastOfSingleLane) : this.#persisted;
  }

  /** Records a commit. Calls must be in log order. */
  onCommitted(index: LogIndex): void {
    this.#last = index;
    if (this.#options.lanes() === 1) this.#lastOfSingleLane = index;
  }

  /** Sets the progress that was read from PostgreSQL, from which committing resumes. */
  resumeFrom(progress: CommitProgress): void {
    this.#found = progress;
  }

  /** Whether PostgreSQL lacks a commit that this process has observed. */
  isMissingIn(progress: CommitProgress): boolean {
    return this.#last > progress.contiguous && !progress.has(this.#last);
  }

  /**
   * Persists and returns the log index up to which all entries are committed, given the progress read from PostgreSQL.
   *
   * - With parallel committers, `progress` understates the index if one of them was idle. The index that this process
   *   has observed is then used.
   * - If PostgreSQL has lost commits, the index from `progress` is used. The core sees the index decrease, and stops
   *   (I7).
   */
  async reconcile(progress: CommitProgress): Promise<LogIndex> {
    const { contiguous } = progress;
    const hasAll = this.#last > contiguous && progress.has(this.#last);
    const committed = hasAll ? this.#last : contiguous;
    this.#last = Math.max(this.#last, committed) as LogIndex;
    await this.#persist(committed);
    return committed;
  }

  /**
   * Persists the log index up to which this process has seen all entries commit, so that it is known after a restart.
   */
  persistLast(): Promise<void> {
    return this.#persist(this.#last);
  }

  async #persist(index: LogIndex): Promise<void> {
    if (this.#options.lanes() === 1 || index <= this.#persisted) return;
    await this.#options.persist(index);
    this.#persisted = index;
  }
}
