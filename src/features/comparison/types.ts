import type { UnguardedWrites } from '../../catalog/guard.ts';
import type { Config } from '../../config/schema.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { Bookmark } from './bookmark.ts';
import type { Range } from './chunk.ts';
import type { ChunkReader } from './chunk-reader.ts';
import type { PeerDigests } from './peer-digests.ts';

/** A database object whose rows or definition differ between this node and another node. */
export interface Difference {
  readonly database: string;
  /** The object's type and name, such as `table public.t` or `function public.f()`. */
  readonly object: string;
  readonly node: number;
  /** The first range of primary keys whose rows differ; null for a difference in the schema. */
  readonly keys: Pick<Range, 'after' | 'through'> | null;
  readonly at: string;
  /** True for a role, its password, a membership, a list of settings, and the privileges on a database. */
  readonly concernsRoles?: true;
}

/** The types of a database that have other OIDs on another node. */
export interface TypeOidDifference {
  readonly database: string;
  readonly node: number;
  /** The qualified names of the first few types. Empty if only the row types of relations differ. */
  readonly types: readonly string[];
}

export interface ComparisonStatus {
  readonly differences: readonly Difference[];
  /** Absent in the status of an older proxy. */
  readonly typeOids?: readonly TypeOidDifference[];
  /** The objects that could not be read during the last pass over all databases, with the reasons. */
  readonly skipped: readonly { readonly database: string; readonly object: string; readonly reason: string }[];
  /** When the last pass over all databases ended; null before the first. */
  readonly completedAt: string | null;
}

export interface ComparisonOptions {
  readonly settings: () => Config['comparison'];
  readonly databases: () => readonly string[];
  /** Undefined while the counts are unknown, and during a job, which the nodes finish at different times. */
  readonly unguardedWrites: (database: string) => UnguardedWrites | undefined;
  /** The role of this proxy, whose password may differ between the nodes. */
  readonly ownRole: string;
  /** False with `type_oids: local`, which intends the OIDs of types to differ. */
  readonly comparesTypeOids: () => boolean;
  readonly nameOf: (database: string) => string;
  /** Returns the other members. Empty while this node is not a member, or while a proxy is too old to send digests. */
  readonly peers: () => readonly NodeId[];
  readonly reader: Pick<ChunkReader, 'tables' | 'read'>;
  readonly digests: Pick<PeerDigests, 'ask'>;
  readonly bookmark: Bookmark;
  readonly log: Logger;
}
