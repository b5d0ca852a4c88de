import type { LogIndex } from '../../runtime/ids.ts';
import { COMMIT_WINDOW } from './commit-progress.ts';
import type { DueCommit } from './commit-queue.ts';

/** An entry and the lane that must commit it. A lane commits its entries in the order of assignment. */
export interface Assigned {
  readonly lane: number;
  readonly entry: DueCommit;
}

/**
 * Distributes commits over *lanes*, each of which commits in log order. Entry i goes to lane i mod the number of lanes.
 * An entry waits if it is too far ahead of the oldest unfinished commit. Finished commits are reported in log order.
 */
export class CommitLanes {
  readonly #lanes: number;
  #waiting: DueCommit[] = [];
  /** The indexes that are assigned but not yet reported, in log order. `#done` has the subset that is committed. */
  #inProgress: LogIndex[] = [];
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
   * Records that a lane has committed `index`. `reported` lists, oldest first, the newly finished entries that have no
   * unfinished predecessor. `assigned` lists the entries that can start as a result.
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
   * Whether an entry must wait because it is outside COMMIT_WINDOW. The limit lets a reader of the WAL know when no
   * older commit can follow.
   */
  #isFarAhead(index: LogIndex): boolean {
    return this.#lanes > 1 && this.#inProgress.length > 0 && index - this.#inProgress[0] >= COMMIT_WINDOW;
  }
}
