import type { CommitProgress } from '../commit/core/commit-progress.ts';
import type { ErrorReport } from '../commit/core/types.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { UnseenWal } from './slots/slots.ts';

/** What blocks a replay: a backend whose transaction may be aborted, or another transaction of the cluster. */
export type Blocker =
  | {
      readonly type: 'backend';
      readonly pid: number;
      readonly precedence?: Gid | undefined;
      readonly isAwaited?: boolean;
    }
  | { readonly type: 'transaction'; readonly gid: Gid; readonly between: readonly number[] };

/**
 * What the local PostgreSQL reports to the cluster node; cluster/local-data.ts implements it. A `database` is the key
 * that the decision log uses, and a `name` is PostgreSQL's.
 */
export interface ReplicaEvents {
  /** The commit state was recovered from PostgreSQL. `prepared` maps each prepared transaction to its database. */
  up(committed: LogIndex, progress: CommitProgress, prepared: ReadonlyMap<Gid, string>): void;
  down(): void;
  /** Why local writes would reach no other node; undefined if they would. Reported before `up`, and on a change. */
  readiness(problem: string | undefined): void;

  /** The decoder is making progress with a large transaction. */
  decoding(database: string): void;
  /** The first part of a large transaction can be fetched. */
  partlyDecoded(gid: Gid, database: string): void;
  /** The decoder has all changes of an own transaction. `alone`: it must not be put into a group. */
  decoded(gid: Gid, database: string, data: Uint8Array | undefined, alone: boolean): void;
  /** An own transaction cannot be sent to the other nodes, and must be aborted. */
  undecodable(gid: Gid, error: PgError): void;
  /** The decoder found a write that bypassed the proxy. */
  bypass(name: string, xid: number, relations: readonly string[]): void;
  /** WAL was lost before it was checked for such writes. Throws if that cannot be recorded. */
  unseen(name: string, wal: UnseenWal): void;

  /** A long replay is making progress, or waits for something that will end. */
  progress(gid: Gid): void;
  blocked(gid: Gid, holder: Blocker, table: string | undefined): void;
  /** A replay has prepared its transaction, or has failed. */
  applied(gid: Gid, error: ErrorReport | undefined): void;
  /** The size and duration of a successful replay, for metrics. */
  replayed(rows: number, seconds: number): void;

  /** An own transaction of a group is committed, but not yet the whole group. */
  memberCommitted(gid: Gid): void;
  /** Everything up to a log entry is committed; `gid` is that entry's transaction. */
  committed(index: LogIndex, gid: Gid | undefined): void;
  rolledBack(gid: Gid): void;
  /** A change of this database's jobs was committed, by any node. */
  jobsChanged(database: string): void;
  /** Another node's transaction that changed the blocks of sequences was committed. */
  sequencesChanged(database: string): void;
}
