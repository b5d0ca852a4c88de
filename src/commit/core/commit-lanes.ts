import type { LogIndex } from '../../runtime/ids.ts';
import { COMMIT_WINDOW } from './commit-progress.ts';
import type { DueCommit } from './commit-queue.ts';

/** An entry and its lane: the number of the queue that must commit it, after the entries assigned there earlier. */
export interface Assigned {
  readonly lane: number;
  readonly entry: DueCommit;
}

/**
 * Distributes commits over *lanes*: queues that run concurrently, each in log order. Entry i goes to lane i mod the
 * number of lanes. An entry waits if it is too far ahead of the oldest unfinished commit. Finished commits are reported
 * in log order.
 */
export class CommitLanes {
  readonly #lanes: number;
  #waiting: DueCommit[] = [];
  /** The indexes that have been assigned to a lane, but that `done` has not yet reported as committed, in log order. */
  #inProgress: LogIndex[] = [];
  /** The indexes that are committed, but cannot be reported until an earlier entry is committed too. */
  readonly #done = new Set<LogIndex>();
  #paused = false;

  constructor(lanes: number) {
    this.#lanes = lanes;
  }

  /** Queues an entry, and returns the entries that can start. Entries must be added in log order. */
  add(entry: DueCommit): Assigned[] {
    this.#waiting.push(entry);
    return this.#assign();
  }

  /**
   * Records that the entry at `index` is committed. Returns:
   *
   * - `reported`: the committed indexes to report, in log order. If 6 commits before 5, the call for 5 returns both.
   * - `assigned`: the waiting entries that can start as a result.
   */
  done(index: LogIndex): { readonly reported: readonly LogIndex[]; readonly assigned: readonly Assigned[] } {
    this.#done.add(index);
    let count = 0;
    while (count < this.#inProgress.length && this.#done.delete(this.#inProgress[count])) count += 1;
    const reported = this.#inProgress.splice(0, count);
    return { reported, assigned: this.#assign() };
  }

  /** Stops assigning entries until `resume` is called. */
  pause(): void {
    this.#paused = true;
  }

  /** Ends the pause, and returns the entries that can start. */
  resume(): Assigned[] {
    this.#paused = false;
    return this.#assign();
  }

  /** Discards the entries that are not assigned yet. */
  stop(): void {
    this.#waiting = [];
  }

  #assign(): Assigned[] {
    const assigned: Assigned[] = [];
    if (this.#paused) return assigned;
    for (const entry of this.#waiting) {
      if (this.#isFarAhead(entry.index)) break;
      this.#inProgress.push(entry.index);
      assigned.push({ lane: entry.index % this.#lanes, entry });
    }
    this.#waiting.splice(0, assigned.length);
    return assigned;
  }

  /**
   * Whether an entry must wait because it is COMMIT_WINDOW or more entries ahead of the oldest unfinished commit. This
   * bounds how far commits can be out of order, so a reader of the WAL knows when it has seen all older commits.
   */
  #isFarAhead(index: LogIndex): boolean {
    return this.#lanes > 1 && this.#inProgress.length > 0 && index - this.#inProgress[0] >= COMMIT_WINDOW;
  }
}
