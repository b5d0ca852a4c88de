import type { Gid } from '../../../runtime/ids.ts';

/** The commits that were in flight at one moment. */
export interface InFlightMark {
  /** The number of the latest of them. */
  readonly last: number;
  /** The time since which the earliest has been in flight. */
  readonly since: number;
}

/**
 * The transactions that another node may already show to its clients, and that this node has not finished. A commit
 * needs the vote of every member, so a member knows them without asking: it has voted for them or proposed them
 * (docs/internals/reads.md).
 */
export class InFlight {
  readonly #isUnfinished: (gid: Gid) => boolean;
  /** In ascending order of the numbers. */
  readonly #transactions = new Map<Gid, { readonly number: number; readonly since: number }>();
  #last = 0;
  #removed = 0;

  /** `isUnfinished` tells whether the log may commit, or has committed, a transaction that this node has not. */
  constructor(isUnfinished: (gid: Gid) => boolean) {
    this.#isUnfinished = isUnfinished;
  }

  get isEmpty(): boolean {
    return this.#transactions.size === 0;
  }

  /** A number that changes whenever a transaction is added or removed. */
  get version(): number {
    return this.#last + this.#removed;
  }

  gids(): Iterable<Gid> {
    return this.#transactions.keys();
  }

  has(gid: Gid): boolean {
    return this.#transactions.has(gid);
  }

  add(gid: Gid, now: number): void {
    if (!this.#transactions.has(gid)) this.#transactions.set(gid, { number: ++this.#last, since: now });
  }

  mark(): InFlightMark {
    return { last: this.#last, since: this.#earliest?.since ?? Infinity };
  }

  hasFinished({ last }: InFlightMark): boolean {
    return (this.#earliest?.number ?? Infinity) > last;
  }

  removeFinished(): void {
    for (const gid of this.#transactions.keys())
      if (!this.#isUnfinished(gid) && this.#transactions.delete(gid)) this.#removed++;
  }

  get #earliest(): { readonly number: number; readonly since: number } | undefined {
    return this.#transactions.values().next().value;
  }
}
