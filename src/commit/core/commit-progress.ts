import type { LogIndex } from '../../runtime/ids.ts';

/**
 * The limit, in log entries, on how far a commit may overtake others with `commit.order: relaxed`. In the WAL, every
 * commit that follows the commit of entry i has an index above i - COMMIT_WINDOW.
 */
export const COMMIT_WINDOW = 64;

/**
 * The replication origin positions of one set of commit lanes. Element i is the last log index that lane i committed.
 * Lane i handles the indexes that equal i modulo the number of lanes.
 */
export type LanePositions = readonly LogIndex[];

/**
 * Derives which log entries PostgreSQL has committed from the positions of the commit lanes' replication origins. Each
 * lane commits in log order, so all of its entries up to its position are committed.
 *
 * There can be several sets of lanes, because `commit.order` and `commit.committers` may change between runs. A lane
 * skips an entry only if another set has committed it, so the rule holds for every set. Strict order uses a single
 * lane, whose position covers all entries. In relaxed order, that single position is still advanced periodically.
 */
export class CommitProgress {
  readonly #sets: readonly LanePositions[];
  /**
   * The index up to which every COMMIT entry is proven to be committed. This is a lower bound, because the entries that
   * follow it need not be COMMIT entries.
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
   * Returns the index up to which commits can be proven after a restart, given that a single lane has committed up to
   * `index` since these positions were read. Infinity means that all commits can be proven.
   *
   * The result is finite until the single lane passes the highest position of an earlier run with several lanes. The
   * positions of such a run leave gaps, and do not show whether an entry in a gap was a COMMIT.
   */
  provenBy(index: LogIndex): LogIndex {
    const { contiguous, highest } = this;
    if (highest <= contiguous || index >= highest) return Infinity as LogIndex;
    return Math.max(contiguous, index) as LogIndex;
  }
}

/** Returns the highest index up to which this set of lanes has left no gap. */
function contiguousIndex(positions: LanePositions): number {
  const { length } = positions;
  const next = (position: number, lane: number): number =>
    position + 1 + ((((lane - position - 1) % length) + length) % length);
  return Math.min(...positions.map(next)) - 1;
}
