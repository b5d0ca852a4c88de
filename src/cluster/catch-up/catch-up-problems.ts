import type { NodeId } from '../../runtime/ids.ts';

/**
 * Describes a catch-up that is stalled because at least one donor has discarded the needed history, and no other donor
 * has supplied it.
 */
export interface LostHistory {
  /** The donors that reported that their history begins after the needed index. */
  readonly gone: ReadonlySet<NodeId>;
  /** The time of the first such report, in monotonic milliseconds. */
  readonly since: number;
}

interface Problem {
  readonly problem: string;
  readonly lostHistory: LostHistory | undefined;
}

/**
 * Tracks why a catch-up is stalled, and since when. Each database is tracked separately, so that a successful read of
 * one database does not clear the problem of another.
 */
export class CatchUpProblems {
  readonly #problems = new Map<string, Problem>();
  readonly #now: () => number;
  readonly #changed: (isHistoryLost: boolean) => void;

  /** `now` returns monotonic milliseconds. `changed` is called when `lostHistory` becomes defined or undefined. */
  constructor(now: () => number, changed: (isHistoryLost: boolean) => void) {
    this.#now = now;
    this.#changed = changed;
  }

  get problem(): string | undefined {
    return this.#problems.values().next().value?.problem;
  }

  /** The oldest case, among all databases, in which donors have discarded history that this node needs. */
  get lostHistory(): LostHistory | undefined {
    const all = [...this.#problems.values()].flatMap(({ lostHistory }) =>
      lostHistory === undefined ? [] : [lostHistory],
    );
    return all.sort((a, b) => a.since - b.since).at(0);
  }

  /**
   * Records a failed read, and returns true if the problem differs from the previous problem. `gone` lists the donors
   * that have discarded the history; it is empty if the donors were unreachable.
   */
  failed(key: string, problem: string, gone: ReadonlySet<NodeId>): boolean {
    const known = this.#problems.get(key);
    const lostHistory = gone.size > 0 ? { gone, since: known?.lostHistory?.since ?? this.#now() } : known?.lostHistory;
    this.#change(() => this.#problems.set(key, { problem, lostHistory }));
    return known?.problem !== problem;
  }

  /** Clears a problem, because a donor has supplied the history or the history is no longer needed. */
  resolved(key: string): void {
    if (this.#problems.has(key)) this.#change(() => this.#problems.delete(key));
  }

  clear(): void {
    this.#change(() => this.#problems.clear());
  }

  #change(change: () => void): void {
    const before = this.lostHistory !== undefined;
    change();
    const after = this.lostHistory !== undefined;
    if (before !== after) this.#changed(after);
  }
}
