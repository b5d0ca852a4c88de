import { CommitProgress } from '../../commit/core/commit-progress.ts';
import type { LogIndex } from '../../runtime/ids.ts';

export interface ProvenCommitsOptions {
  /** Committers at work since PostgreSQL was connected to. */
  readonly lanes: () => number;
  /** Notes down in PostgreSQL that everything up to here is committed. */
  readonly note: (index: LogIndex) => Promise<void>;
}

/**
 * Up to where everything is committed in the local PostgreSQL, as this run has seen it and as PostgreSQL can prove it.
 */
export class ProvenCommits {
  readonly #options: ProvenCommitsOptions;
  /** Everything up to here was seen to be committed in this run; and was noted down where several lanes commit. */
  #last = 0 as LogIndex;
  #noted = 0 as LogIndex;
  /** What PostgreSQL had when it was last looked at, and what a single lane has committed. */
  #found = new CommitProgress([]);
  #singly = 0 as LogIndex;

  constructor(options: ProvenCommitsOptions) {
    this.#options = options;
  }

  /** Everything up to here was seen to be committed in this run. */
  get last(): LogIndex {
    return this.#last;
  }

  /** PostgreSQL is sure to say after a restart that everything up to here is committed; Infinity: of all that is. */
  get proven(): LogIndex {
    return this.#options.lanes() === 1 ? this.#found.provenBy(this.#singly) : this.#noted;
  }

  /** In the order of the log. */
  onCommitted(index: LogIndex): void {
    this.#last = index;
    if (this.#options.lanes() === 1) this.#singly = index;
  }

  /** PostgreSQL has this, and goes on from there. */
  goOnFrom(progress: CommitProgress): void {
    this.#found = progress;
  }

  /** PostgreSQL does not have all that this run has seen to be committed. */
  isMissingIn(progress: CommitProgress): boolean {
    return this.#last > progress.contiguous && !progress.has(this.#last);
  }

  /**
   * Several lanes prove less than was committed where one of them had nothing to commit for a while. What this run has
   * seen is as true, unless PostgreSQL has lost what it had: then the core is told, and stops (I7).
   */
  async complete(progress: CommitProgress): Promise<LogIndex> {
    const { contiguous } = progress;
    const hasAll = this.#last > contiguous && progress.has(this.#last);
    const committed = hasAll ? this.#last : contiguous;
    this.#last = Math.max(this.#last, committed) as LogIndex;
    await this.#note(committed);
    return committed;
  }

  /** So that a restart finds it proven. */
  noteLast(): Promise<void> {
    return this.#note(this.#last);
  }

  async #note(index: LogIndex): Promise<void> {
    if (this.#options.lanes() === 1 || index <= this.#noted) return;
    await this.#options.note(index);
    this.#noted = index;
  }
}
