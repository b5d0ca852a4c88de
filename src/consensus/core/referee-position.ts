/**
 * Chooses the log position that the leader of two nodes reports to the referee. While the follower keeps up, this is
 * the last entry that both nodes have on disk. Otherwise it is the leader's last durable entry. The referee is kept
 * from getting ahead of the follower, because it would then refuse to vote for the follower if the leader failed.
 */
import type { LogIndex } from '../../runtime/ids.ts';
import type { DurableEntry } from './referee.ts';

const NOTHING: DurableEntry = { term: 0, index: 0 as LogIndex };

export class RefereePosition {
  readonly #timeout: number;
  #stored: DurableEntry = NOTHING;
  /** The first index known to have the same term as `#stored`. All entries from there to `#stored` have that term. */
  #firstOfTerm = 0 as LogIndex;
  #accepted: DurableEntry = NOTHING;
  #lastReplyAt = -Infinity;
  #keptUp = -Infinity;

  /**
   * If the follower is silent or behind for `timeout` milliseconds, the leader stops waiting for it, and reports its
   * own last durable entry to the referee. All `now` arguments must come from one monotonic clock.
   */
  constructor(timeout: number) {
    this.#timeout = timeout;
  }

  /** Records that the leader's log is durable up to `entry`. */
  stored(entry: DurableEntry, now: number): void {
    if (entry.term !== this.#stored.term) this.#firstOfTerm = entry.index;
    if (this.#isPeerUpToDate) this.#keptUp = now;
    this.#stored = entry;
  }

  /** Records a reply from the other node. */
  replied(now: number): void {
    this.#lastReplyAt = now;
    if (this.#isPeerUpToDate) this.#keptUp = now;
  }

  /** Records the other node's acknowledgement, sent in `term`, that it has the entries up to index `match`. */
  accepted(term: number, match: LogIndex, now: number): void {
    if (match > this.#accepted.index || term > this.#accepted.term) {
      this.#accepted = { term, index: match };
      this.#keptUp = now;
    }
    this.replied(now);
  }

  peerKeepsUp(now: number): boolean {
    return now - this.#lastReplyAt < this.#timeout && now - this.#keptUp < this.#timeout;
  }

  /**
   * Returns the log position to report to the referee. `leadRequest` ignores it unless the entry belongs to the
   * leader's current term.
   */
  at(now: number): DurableEntry {
    if (!this.peerKeepsUp(now)) return this.#stored;
    const { term, index } = this.#accepted;
    if (term !== this.#stored.term || index < this.#firstOfTerm) return NOTHING;
    return index < this.#stored.index ? { term, index } : this.#stored;
  }

  get #isPeerUpToDate(): boolean {
    return this.#accepted.term === this.#stored.term && this.#accepted.index >= this.#stored.index;
  }
}
