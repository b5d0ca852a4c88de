/** A part of a table by its primary key, or of the schema by name; see catalog/sql/monitoring/row-digests.sql. */
export interface Range {
  /** The key of the database. */
  readonly database: string;
  /** Null for the schema. */
  readonly table: string | null;
  readonly after: readonly string[] | null;
  readonly through: readonly string[] | null;
}

/** By bucket, the digest of its rows. An empty bucket is left out. */
export type Digests = Readonly<Partial<Record<string, string>>>;

/** What one node has in a range. */
export interface Chunk {
  readonly through: Range['through'];
  /** `version` changes whenever a row of the bucket is written, and means nothing on another node. */
  readonly buckets: Readonly<Partial<Record<string, readonly [content: string, version: string]>>>;
}

export const digestsOf = ({ buckets }: Chunk): Digests =>
  Object.fromEntries(Object.entries(buckets).map(([bucket, digests]) => [bucket, digests?.[0]]));

export function differingBuckets(own: Chunk, other: Digests): string[] {
  const all = new Set([...Object.keys(own.buckets), ...Object.keys(other)]);
  return [...all].filter((bucket) => own.buckets[bucket]?.[0] !== other[bucket]);
}

/** True if nobody has written to the bucket between two readings on one node. */
export const isUnchanged = (before: Chunk, after: Chunk, bucket: string): boolean =>
  before.buckets[bucket]?.join() === after.buckets[bucket]?.join();
