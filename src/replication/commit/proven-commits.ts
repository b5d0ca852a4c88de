import { CommitProgress } from '../../commit/core/commit-progress.ts';
import type { LogIndex } from '../../runtime/ids.ts';

export interface ProvenCommitsOptions {
  /** The number of lanes (parallel committers), which is chosen whenever the proxy connects to PostgreSQL. */
  readonly lanes: () => number;
  /** Durably records in PostgreSQL that all entries up to `index` are committed. */
  readonly persist: (index: LogIndex) => Promise<void>;
}

/**
 * Tracks two log indexes up to which all entries are committed locally: the index that this process has observed, and
 * the index that PostgreSQL's replication origins would prove after a restart.
 */
export class ProvenCommits {
  readonly #options: ProvenCommitsOptions;
  /**
   * The committed index that this process has observed, and the index that it has persisted while using several lanes.
   */
  #last = 0 as LogIndex;
  #persisted = 0 as LogIndex;
  /**
   * The progress that was last read from PostgreSQL, and the last index that was committed while using a single lane.
   */
  #found = new CommitProgress([]);
  #lastOfSingleLane = 0 as LogIndex;

  constructor(options: ProvenCommitsOptions) {
    this.#options = options;
  }

  /** The log index up to which this process has seen all entries commit. */
  get last(): LogIndex {
    return this.#last;
  }

  /**
   * The log index up to which PostgreSQL can prove all commits after a restart. Infinity if it can prove every commit.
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
   * Returns and persists the committed index, given the progress read from PostgreSQL. With several lanes, the origins
   * understate the index if a lane was idle, so the index that this process observed is preferred. If PostgreSQL has
   * lost commits, its lower index is returned, which makes the core stop (I7).
   */
  async reconcile(progress: CommitProgress): Promise<LogIndex> {
    const { contiguous } = progress;
    const hasAll = this.#last > contiguous && progress.has(this.#last);
    const committed = hasAll ? this.#last : contiguous;
    this.#last = Math.max(this.#last, committed) as LogIndex;
    await this.#persist(committed);
    return committed;
  }

  /** Persists the observed index, so that it is still known after a restart. */
  persistLast(): Promise<void> {
    return this.#persist(this.#last);
  }

  async #persist(index: LogIndex): Promise<void> {
    if (this.#options.lanes() === 1 || index <= this.#persisted) return;
    await this.#options.persist(index);
    this.#persisted = index;
  }
}
