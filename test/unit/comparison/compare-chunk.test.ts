import { describe, expect, it } from 'vitest';
import type { Chunk, Digests } from '../../../src/features/comparison/chunk.ts';
import { compareChunk } from '../../../src/features/comparison/compare-chunk.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

const RANGE = { database: 'app', table: 'public.t', after: null, through: null };

/**
 * Compares a chunk. `own(n)` and `other(n)` give each node's n-th reading; `own(0)` is taken before the comparison
 * begins.
 */
function compare(own: (n: number) => Chunk['buckets'], other: (n: number) => Digests): Promise<string[]> {
  let [owns, others] = [0, 0];
  const read = (): Chunk => ({ through: null, buckets: own(owns++) });
  const readings = { own: () => Promise.resolve(read()), other: () => Promise.resolve(other(others++)) };
  return compareChunk(readings, nodeId(2), RANGE, read());
}

describe('the comparison of a chunk', () => {
  it('finds a quiet bucket that differs, or that only one node has, beside a busy one', async () => {
    const own = (n: number): Chunk['buckets'] => ({ 1: ['a', '1'], 2: [`b${n}`, `${n}`], 3: ['c', '1'] });
    expect(await compare(own, () => ({ 1: 'x', 2: 'b', 3: 'c', 4: 'd' }))).toEqual(['1', '4']);
  });

  it('ignores a row that is changed and changed back between two readings', async () => {
    const own = (n: number): Chunk['buckets'] => ({ 1: ['a', `${n}`] });
    expect(await compare(own, () => ({ 1: 'x' }))).toEqual([]);
  });

  it('ignores rows that only the other node sees for a moment', async () => {
    const other = (n: number): Digests => ({ [n]: 'x' });
    expect(await compare(() => ({}), other)).toEqual([]);
  });
});
