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
 * Determines from the replication origins which log entries PostgreSQL has committed.
 *
 * Commits run in concurrent queues, called *lanes*. With n lanes, entry i belongs to lane i % n. Each lane commits in
 * log order, and stores the last index that it committed, its *position*, in a replication origin. So entry i is
 * committed if its lane's position is at least i.
 *
 * Changing `commit.order` or `commit.committers` changes n, and each n has its own set of positions. An entry is
 * committed if any set shows it as committed. This is safe because a lane skips only entries that were already
 * committed under another n.
 *
 * With `commit.order: strict`, n is 1. With `relaxed`, the position for n = 1 is also advanced periodically.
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
   * Predicts how far the replication origins would prove, after a restart, that no commit is missing. Returns a log
   * index, or Infinity if they would leave no doubt. Assumes that since this object was created, the node has committed
   * strictly in log order, up to `index`.
   *
   * Doubt remains if the node committed out of order before that. Some entries below `highest` are then not shown as
   * committed, and each could be either a missing COMMIT or an entry of another kind. Those gaps are closed when
   * `index` reaches `highest`.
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
