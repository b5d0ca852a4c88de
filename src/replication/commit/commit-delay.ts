/** Commits among which the quickest is taken for the disk's own time: a busy machine makes some of them slow. */
const LAST = 8;
/** Milliseconds of a flush from which on it pays to wait for company. */
const SLOW = 2;
/** Of a flush, and milliseconds at the most. */
const SHARE = 1 / 6;
const LONGEST = 2;

/**
 * `commit_delay` for sessions that commit the members of a group side by side. Without it the first of them flushes the
 * WAL alone and the others wait for that, so that each commit takes two flushes.
 */
export class CommitDelay {
  readonly #times: number[] = [];

  /** One commit by itself has taken so long. */
  took(milliseconds: number): void {
    if (this.#times.push(milliseconds) > LAST) this.#times.shift();
  }

  get microseconds(): number {
    const flush = this.#times.length < LAST ? 0 : Math.min(...this.#times);
    return flush < SLOW ? 0 : Math.round(1000 * Math.min(flush * SHARE, LONGEST));
  }
}
