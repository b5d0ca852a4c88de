import type { NodeId } from '../../runtime/ids.ts';

/** The state in which no donor has supplied the history that this node needs, and some report having discarded it. */
export interface Hopeless {
  /** The donors that reported that their history begins after the needed index. */
  readonly gone: ReadonlySet<NodeId>;
  /** The time of the first such report, in monotonic milliseconds. */
  readonly since: number;
}

interface Trouble {
  readonly problem: string;
  readonly hopeless: Hopeless | undefined;
}

/**
 * Tracks why a catch-up is stalled. Each database has its own record, so that successful reads of one database do not
 * reset the time for which another database's history has been unavailable.
 */
export class CatchUpTroubles {
  readonly #troubles = new Map<string, Trouble>();
  readonly #now: () => number;
  readonly #changed: (isHopeless: boolean) => void;

  /** `now` returns monotonic milliseconds. `changed` is called when `lostHistory` becomes defined or undefined. */
  constructor(now: () => number, changed: (isHopeless: boolean) => void) {
    this.#now = now;
    this.#changed = changed;
  }

  get problem(): string | undefined {
    return this.#troubles.values().next().value?.problem;
  }

  /** The history that has been unavailable for the longest time. */
  get hopeless(): Hopeless | undefined {
    const all = [...this.#troubles.values()].flatMap(({ hopeless }) => (hopeless === undefined ? [] : [hopeless]));
    return all.sort((a, b) => a.since - b.since).at(0);
  }

  /**
   * Records a failed read, and returns true if the problem differs from the previous problem. `gone` lists the donors
   * that have discarded the history; it is empty if the donors were unreachable.
   */
  failed(what: string, problem: string, gone: ReadonlySet<NodeId>): boolean {
    const known = this.#troubles.get(what);
    const hopeless = gone.size > 0 ? { gone, since: known?.hopeless?.since ?? this.#now() } : known?.hopeless;
    this.#change(() => this.#troubles.set(what, { problem, hopeless }));
    return known?.problem !== problem;
  }

  /** Clears a problem, because a donor has supplied the history or the history is no longer needed. */
  over(what: string): void {
    if (this.#troubles.has(what)) this.#change(() => this.#troubles.delete(what));
  }

  clear(): void {
    this.#change(() => this.#troubles.clear());
  }

  #change(change: () => void): void {
    const before = this.hopeless !== undefined;
    change();
    const after = this.hopeless !== undefined;
    if (before !== after) this.#changed(after);
  }
}
