import type { NodeId } from '../../runtime/ids.ts';
import { differingBuckets } from './buckets.ts';
import { digestsOf, isUnchanged, type Chunk, type Digests, type Range } from './chunk.ts';

/** Reads a range on this node or a peer. Each read sees every commit that any node made before the read began. */
export interface RangeReaders {
  readonly own: (range: Range) => Promise<Chunk | null>;
  readonly other: (node: NodeId, range: Range) => Promise<Digests | null>;
}

/**
 * How many times in a row a hash bucket must differ before it is reported. A single difference can be false: a row may
 * be inserted just before the peer's read and deleted just after it, so that this node's reads never see it. That is
 * unlikely to happen in the same bucket at every attempt.
 */
const ATTEMPTS = 4;

/**
 * Returns the hash buckets whose rows differ between this node and `node`, without stopping any writer. This node reads
 * the range twice: before and after `node` reads it. If a bucket was not written between those two reads, both nodes
 * should have had the same rows in it. A bucket that was written is skipped until the table is next compared.
 */
export async function compareChunk(readers: RangeReaders, node: NodeId, range: Range, first: Chunk): Promise<string[]> {
  let before = first;
  let suspects: string[] | undefined;
  for (let attempt = 1; attempt <= ATTEMPTS; attempt++) {
    const other = await readers.other(node, range);
    const differing =
      other === null ? [] : differingBuckets([digestsOf(before), other].map((one) => Object.entries(one)));
    const after = differing.length === 0 ? null : await readers.own(range);
    if (after === null) return [];
    suspects = differing.filter((bucket) => isUnchanged(before, after, bucket) && suspects?.includes(bucket) !== false);
    if (suspects.length === 0) break;
    before = after;
  }
  return suspects ?? [];
}
