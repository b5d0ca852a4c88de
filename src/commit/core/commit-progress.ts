import type { LogIndex } from '../../runtime/ids.ts';

/**
 * The limit, in log entries, on how far a commit may overtake others with `commit.order: relaxed`. In the WAL, every
 * commit that follows the commit of entry i has an index above i - COMMIT_WINDOW.
 */
export const COMMIT_WINDOW = 64;

/**
 * The progress of a set of *lanes*: queues that commit concurrently, each under its own replication origin. Element i
 * is the last log index that lane i committed. With four lanes, for example, lane 1 commits entries 1, 5, 9 and so on.
 */
export type LanePositions = readonly LogIndex[];

/**
 * Derives which log entries PostgreSQL has committed. Commits run in concurrent queues, called *lanes*. Each lane
 * commits in log order, and stores its last index, its *position*, in a replication origin. An entry is therefore
 * committed if the position of its lane has reached it.
 *
 * A change of `commit.order` or `commit.committers` changes the number of lanes, so PostgreSQL can have several sets of
 * positions. The rule holds for every set, because a lane skips an entry only if another set has committed it.
 *
 * Strict order uses a set of just one lane, whose position covers all entries. Relaxed order also advances that
 * position periodically.
 */
export class CommitProgress {
  readonly #sets: readonly LanePositions[];
  /**
   * The index up to which PostgreSQL has certainly committed every COMMIT entry. The true value may be higher: an entry
   * of another kind leaves no trace in PostgreSQL, and so looks like a missing commit.
   */
  readonly contiguous: LogIndex;
  /** The highest index that is committed. */
  readonly highest: LogIndex;

  constructor(sets: readonly LanePositions[]) {
    this.#sets = sets;
    let index = Math.max(0, ...sets.map(contiguousIndex));
    while (this.has((index + 1) as LogIndex)) index += 1;
    this.contiguous = index as LogIndex;
    this.highest = Math.max(0, ...sets.flat()) as LogIndex;
  }

  /** Whether the entry at this index is committed, assuming that it is a COMMIT entry. */
  has(index: LogIndex): boolean {
    return this.#sets.some((positions) => positions[index % positions.length] >= index);
  }

  /**
   * Returns the index up to which the replication origins would prove, after a restart, that no commit is missing.
   * Infinity means that there is no limit. The node must have been committing strictly in log order since this object
   * was created, and have reached `index`.
   *
   * There is a limit if the node committed out of order before. That leaves gaps below `highest`, and the replication
   * origins do not show whether an entry in a gap was a COMMIT. The limit ends when `index` reaches `highest`.
   */
  provenBy(index: LogIndex): LogIndex {
    const { contiguous, highest } = this;
    if (highest <= contiguous || index >= highest) return Infinity as LogIndex;
    return Math.max(contiguous, index) as LogIndex;
  }
}

/** Returns the index just before the first log entry that these positions do not show as committed. */
function contiguousIndex(positions: LanePositions): number {
  const { length } = positions;
  const next = (position: number, lane: number): number =>
    position + 1 + ((((lane - position - 1) % length) + length) % length);
  return Math.min(...positions.map(next)) - 1;
}
