import type { NodeId } from '../runtime/ids.ts';
import { differingBuckets, isUnchanged, type Chunk, type Digests, type Range } from './chunk.ts';

/** Each reading shows every commit that was made anywhere before it began. */
export interface Readings {
  readonly own: (range: Range) => Promise<Chunk | null>;
  readonly other: (node: NodeId, range: Range) => Promise<Digests | null>;
}

/** A row can be inserted and deleted again between two readings, but hardly in the same bucket every time. */
const ATTEMPTS = 4;

/**
 * Returns the buckets in which another node differs from this one, without stopping any writer. The other node reads
 * between two readings of this one. If nobody has written to a bucket between those, both nodes must have had the same
 * rows in it. A bucket that is being written waits for the next pass.
 */
export async function compareChunk(readings: Readings, node: NodeId, range: Range, first: Chunk): Promise<string[]> {
  let before = first;
  let suspects: string[] | undefined;
  for (let attempt = 1; attempt <= ATTEMPTS; attempt++) {
    const other = await readings.other(node, range);
    const differing = other === null ? [] : differingBuckets(before, other);
    const after = differing.length === 0 ? null : await readings.own(range);
    if (after === null) return [];
    suspects = differing.filter((bucket) => isUnchanged(before, after, bucket) && suspects?.includes(bucket) !== false);
    if (suspects.length === 0) break;
    before = after;
  }
  return suspects ?? [];
}
