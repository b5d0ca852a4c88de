import type { CommitProgress } from '../commit/core/commit-progress.ts';
import type { SchemaUse } from '../commit/core/schema-order.ts';
import type { ErrorReport } from '../commit/core/types.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex, Lsn, NodeId } from '../runtime/ids.ts';
import type { KnownDatabase } from './databases/known-databases.ts';
import type { ChangedTables } from './decode/transaction-records.ts';
import type { RemoteSource } from './apply/pieces.ts';
import type { HeadStartMessage } from './core/offer.ts';
import type { HeadStartOutcome } from './core/received-offers.ts';
import type { UnseenWal } from './slots/slots.ts';

/** The blocker of a replay: a backend whose transaction may be aborted, or another transaction of the cluster. */
export type Blocker =
  | {
      readonly type: 'backend';
      readonly pid: number;
      readonly precedence?: Gid | undefined;
      readonly isAwaited?: boolean;
      readonly isBackground?: boolean;
    }
  | { readonly type: 'transaction'; readonly gid: Gid; readonly between: readonly number[] };

/**
 * The events that the local replica reports to the cluster node, implemented in cluster/local-data.ts. A `database`
 * parameter is the database's key in the decision log; a `name` parameter is its name in PostgreSQL.
 */
export interface ReplicaEvents {
  /** The commit state was recovered from PostgreSQL. `prepared` maps each prepared transaction to its database. */
  up(committed: LogIndex, progress: CommitProgress, prepared: ReadonlyMap<Gid, string>): void;
  down(): void;
  /**
   * Reports why missing slots stop all local writes, or undefined if they do not. Called before `up`, and whenever the
   * readiness of any database changes.
   */
  readiness(problem: string | undefined): void;

  /** The decoder or a replay has found that a transaction changes the schema, or depends on its names. */
  usesSchema(gid: Gid, database: string, use: SchemaUse): void;

  /** The decoder is making progress with a large transaction. */
  decoding(database: string): void;
  /** Returns the other members, if this node is a member and all of them understand offers. */
  headStartPeers(): readonly NodeId[];
  /** Returns the index up to which this node has committed the log. */
  committedIndex(): LogIndex;
  sendToPeer(to: NodeId, message: HeadStartMessage): void;
  /** Returns the changes that another node offers under this name. */
  offeredChanges(name: Gid, origin: NodeId): RemoteSource;
  /** The first part of a large transaction can be fetched. */
  partlyDecoded(gid: Gid, database: string): void;
  /** The decoder has all changes of a local transaction. If `alone` is true, it must not be put into a group. */
  decoded(gid: Gid, database: string, data: Uint8Array | undefined, alone: boolean): void;
  /** A local transaction cannot be sent to the other nodes, and must be aborted. */
  undecodable(gid: Gid, error: PgError): void;
  /** The decoder found a write that bypassed the proxy, and whose commit record ends at `end`. */
  bypass(database: KnownDatabase, xid: number, relations: ChangedTables, end: Lsn): void;
  /** WAL was lost before it was checked for writes that bypassed the proxy. Throws if the loss cannot be recorded. */
  unseen(name: string, wal: UnseenWal): void;

  /** A long replay is not stuck: it is making progress, or waits for other work, such as a table rewrite. */
  progress(gid: Gid): void;
  blocked(gid: Gid, holder: Blocker, table: string | undefined): void;
  /** A replay has prepared its transaction, or has failed. */
  applied(gid: Gid, error: ErrorReport | undefined): void;
  /** The size and duration of a successful replay, for metrics. */
  replayed(rows: number, seconds: number): void;
  /** A head start has replayed more rows. */
  headStartReplayed(rows: number): void;
  headStartEnded(outcome: HeadStartOutcome): void;

  /** A local transaction that belongs to a group is committed, but the whole group is not yet. */
  memberCommitted(gid: Gid): void;
  /** Everything up to a log entry is committed; `gid` is that entry's transaction. */
  committed(index: LogIndex, gid: Gid | undefined): void;
  /** Resolves when all members have committed an entry that this node has committed. */
  awaitAllMembers(index: LogIndex): Promise<void>;
  rolledBack(gid: Gid): void;
  /** A transaction from any node has committed an update of this database's job queue, or tables to analyze. */
  jobsChanged(database: string): void;
  /** A transaction from another node has committed a change to the blocks of the named sequences, or of any. */
  sequencesChanged(database: string, sequences?: readonly string[]): void;
}
