import type { CommitProgress } from '../commit/core/commit-progress.ts';
import type { ErrorReport } from '../commit/core/types.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { ConflictVictim } from '../ports/conflicts.ts';
import type { ServerCheck, DatabaseReplicaOptions } from './database-replica.ts';
import type { KnownDatabase } from './databases/known-databases.ts';
import type { Blocker } from './apply/replay-watch.ts';
import type { UnseenWal } from './slots/slots.ts';
import type { TransactionSpool } from './decode/spool.ts';

/** What the local PostgreSQL reports to the cluster node. */
export interface ReplicaEvents {
  up(committed: LogIndex, progress: CommitProgress, prepared: ReadonlyMap<Gid, string>): void;
  down(): void;
  committed(index: LogIndex, gid: Gid | undefined): void;
  /** An own transaction of a group is committed, and the group as a whole not yet. */
  memberCommitted(gid: Gid): void;
  applied(gid: Gid, error: ErrorReport | undefined): void;
  rolledBack(gid: Gid): void;
  blocked(gid: Gid, holder: Blocker, table: string | undefined): void;
  /** `alone`: it must not go in a group with others. */
  decoded(gid: Gid, database: string, data: Uint8Array | undefined, alone: boolean): void;
  /** The beginning of a large one can be fetched. */
  partlyDecoded(gid: Gid, database: string): void;
  progress(gid: Gid): void;
  /** Something about this database's jobs was committed, by any node. */
  ordered(database: string): void;
  /** The decoder of this database gets on with a large transaction. */
  decoding(database: string): void;
  bypass(database: string, xid: number, relations: readonly string[]): void;
  /** WAL of the database is gone that was not looked at for such writes. Throws if that can't be noted down. */
  unseen(database: string, wal: UnseenWal): void;
  /** Why what is written here would reach no other node; undefined: it would. Told before `up`, and when it changes. */
  readiness(problem: string | undefined): void;
  replayed(rows: number, seconds: number): void;
}

export interface LocalReplicaOptions {
  readonly cluster: string;
  /** Those of the cluster, as the server has them now; the first one keeps what concerns no single database. */
  readonly databases: () => Promise<readonly KnownDatabase[]>;
  /** Whether a database of this key was the cluster's, and is not there any more. */
  readonly isDropped: (key: string) => boolean;
  readonly database: Pick<
    DatabaseReplicaOptions,
    | 'node'
    | 'server'
    | 'secret'
    | 'stride'
    | 'apply'
    | 'safetyChanged'
    | 'committers'
    | 'directory'
    | 'handedOut'
    | 'protocolVersion'
    | 'retention'
    | 'guard'
  >;
  /** In which order PostgreSQL commits what was decided. */
  readonly order: 'strict' | 'relaxed';
  /** The lowest log index from which some node may ask to go on; 0 while that is not known. */
  readonly neededHistory: () => LogIndex;
  readonly spool: TransactionSpool;
  /** Milliseconds after which a replay that isn't done is looked at for what it waits for. */
  readonly conflictCheckAfter: number;
  /** Milliseconds that lost connections may take to be made anew before the cluster node is told. The others wait for its votes meanwhile. */
  readonly mendingLimit: number;
  readonly log: Logger;
  readonly events: ReplicaEvents;
  readonly admission: ServerCheck;
  /** Whether a decoded transaction is one of this run's. */
  readonly isOwn: (gid: Gid) => boolean;
  /** Whether a prepared transaction is one of this node's that nobody waits for, and that the log can't commit any more. */
  readonly isAbandoned: (gid: Gid) => boolean;
  readonly victim: (pid: number) => ConflictVictim | undefined;
}
