/**
 * A range of a table's rows by primary key, or of schema objects by name; see catalog/sql/monitoring/row-digests.sql.
 */
export interface Range {
  /** The database's permanent key in the decision log. */
  readonly database: string;
  /** Null for a range of schema objects. */
  readonly table: string | null;
  readonly after: readonly string[] | null;
  readonly through: readonly string[] | null;
}

/**
 * Values of `Range.table` for the roles of the server, and for a database's own privileges and settings. No table has
 * these names.
 */
export const [ROLES, DATABASE_ROLES] = ['pg_catalog.roles_1', 'pg_catalog.database_roles_1'];

/** Likewise for the roles' passwords. `Range.after` has a key for their digests, and a role to omit. */
export const PASSWORDS = 'pg_catalog.passwords_1';

/** Likewise for tablespaces, privileges on parameters, and the comments and security labels of roles. */
export const SERVER_OBJECTS = 'pg_catalog.server_objects_1';

/** Likewise for the lists of a database's objects that each role owns. */
export const OWNERS = 'pg_catalog.owners_1';

/** Likewise for the OIDs of the types that did not get theirs from the cluster. */
export const TYPE_OIDS = 'pg_catalog.type_oids_1';

/** Likewise for the OIDs of the large objects, because an empty one has no row in pg_largeobject. */
export const LARGE_OBJECT_IDS = 'pg_catalog.large_objects_1';

/** The digest of the rows in each hash bucket. Empty buckets are omitted. */
export type Digests = Readonly<Partial<Record<string, string>>>;

/** The digests that one node has computed for a range. */
export interface Chunk {
  readonly through: Range['through'];
  /**
   * Two digests for each hash bucket. `content` can be compared between nodes. `version` changes whenever a row of the
   * bucket is written, and can be compared only on the same node.
   */
  readonly buckets: Readonly<Partial<Record<string, readonly [content: string, version: string]>>>;
}

export const digestsOf = ({ buckets }: Chunk): Digests =>
  Object.fromEntries(Object.entries(buckets).map(([bucket, digests]) => [bucket, digests?.[0]]));

/** Whether no row of the bucket was written between two reads on the same node. */
export const isUnchanged = (before: Chunk, after: Chunk, bucket: string): boolean =>
  before.buckets[bucket]?.join() === after.buckets[bucket]?.join();
