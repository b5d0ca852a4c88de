/** Returns the hash buckets whose checksums are not the same on all nodes. A node omits its empty buckets. */
export function differingBuckets<Key>(
  nodes: readonly (readonly (readonly [bucket: Key, checksum: string | undefined])[])[],
): Key[] {
  const sums = nodes.map((list) => new Map(list));
  const all = new Set(sums.flatMap((sum) => [...sum.keys()]));
  return [...all].filter((bucket) => sums.some((sum) => sum.get(bucket) !== sums[0].get(bucket)));
}
