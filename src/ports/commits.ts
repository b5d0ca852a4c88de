import type { ClientName } from '../commit/core/types.ts';
import type { Turn } from '../commit/turns.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex, Lsn } from '../runtime/ids.ts';
import type { CommitLevel } from './commit-level.ts';
import type { Lease } from './lease.ts';
import type { ClusterLocks } from './locks.ts';
import type { Reads } from './reads.ts';
import type { TwoPhase } from './two-phase.ts';

/** The end of one coordinated transaction, as its client must be told. */
export type CommitOutcome =
  | { readonly type: 'committed'; readonly index: LogIndex }
  /** Rolled back on every node; the error is ready to be sent. */
  | { readonly type: 'aborted'; readonly error: PgError }
  /** The decision could not be learned; the error is 08007 with the gid in DETAIL. */
  | { readonly type: 'unknown'; readonly error: PgError };

/** A limit for a wait: milliseconds, and the client's error. */
export interface Timeout {
  readonly after: number;
  readonly error: PgError;
}

/** A transaction that is handed to the coordinator. */
export interface CommitRequest {
  readonly gid: Gid;
  readonly database: string;
  readonly level: CommitLevel;
  /** The term that `Lease.admit` returned, if the transaction is SERIALIZABLE. */
  readonly serializable?: LogIndex | undefined;
  /** Set if the transaction is not prepared, and its session keeps it open instead. */
  readonly held?: HeldTransaction | undefined;
  /** The client's name for a client-prepared transaction. The outcome `committed` then means that it is prepared. */
  readonly parkAs?: ClientName | undefined;
  /** How long its replay may wait for a table lock. */
  readonly timeout?: Timeout | undefined;
  /** Called once if the replay does wait for one. */
  readonly onBlocked?: (() => void) | undefined;
}

export interface Commits {
  readonly reads: Reads;
  readonly lease: Lease;
  /** What `synchronous_commit = on` means. */
  readonly usualLevel: CommitLevel;
  /** Undefined where advisory locks are each node's own. */
  readonly advisoryLocks?: ClusterLocks | undefined;
  /** Undefined when writes can be coordinated now; otherwise why not, ready to be sent (57P03-like). */
  refusal(): PgError | undefined;
  /**
   * Undefined when this node may answer reads now; otherwise why not, ready to be sent. Asked before every message:
   * must cost nothing.
   */
  readRefusal(): PgError | undefined;
  /**
   * Names a transaction that is about to be asked whether it wrote. A name that is not used after all costs nothing.
   * `senior`: the name under which this session lost a conflict and has not committed since. Its priority is kept, so
   * that who retries wins in the end (as in wound-wait: Rosenkrantz, Stearns, Lewis, 1978). `isLeased`: it takes
   * the write lease, and so has priority over all that do not.
   */
  allocate(database: string, senior?: Gid, isLeased?: boolean): Gid;
  /**
   * A client that lost a conflict is about to try again: when `granted`, its transaction may begin (commit/turns.ts).
   * `wake` is called when that comes later. Undefined when the loss is too long ago to count.
   */
  turn(senior: Gid, wake: () => void): Turn | undefined;
  /**
   * The client has been told this name: until the transaction begins to commit, or `withdraw`, it counts as under way.
   */
  reveal(gid: Gid): void;
  withdraw(gid: Gid): void;
  /** What became of the transaction of that name (multimaster.outcome). Rejects with a PgError. */
  outcome(name: string): Promise<string>;
  /** What is neither committed nor rolled back on this node (multimaster.in_doubt), as plain data. */
  inDoubt(): readonly object[];
  /** Nodes, conflicts and events, as plain data (catalog/sql/monitoring/cluster-views.sql). */
  overview(): object;
  /**
   * To be called just before PREPARE TRANSACTION is sent; see `PendingCommit.known`.
   * From then on only the coordinator decides.
   * `prepared` must be called with the server's answer: undefined on success. The promise never rejects.
   * An error of class 08 means that the connection broke before the answer: the transaction may or may not be prepared.
   */
  begin(request: CommitRequest): PendingCommit;
  /** Before `begin`: the session listens to other channels from this commit on, which counts for what it notifies. */
  holdNotifications?(database: string, gid: Gid): void;
  /** It does now, or never will. Resolves when this node's PostgreSQL has the notifications; never rejects. */
  releaseNotifications?(database: string, gid: Gid): Promise<void>;
  /** Another node takes part, which would have a held transaction if this one lost it. */
  canHold?(): boolean;
  readonly twoPhase?: TwoPhase;
}

/** Takes the locks that a transaction has taken on this node, other than by changing rows, to the other nodes. */
export interface LockCarrier {
  /** A position in the WAL before anything that is written from now on. */
  position(database: string): Lsn;
  /** To be called before PREPARE TRANSACTION is sent: locks taken since `since` belong to the transaction's changes. */
  carry(gid: Gid, since: Lsn): void;
}

/** The replication origin by which PostgreSQL knows what is committed, lent to a session for one COMMIT. */
export interface LentOrigin {
  readonly name: string;
  readonly position: Lsn;
  /** Seconds. */
  readonly time: number;
  /** See multimaster.take_origin. */
  readonly seal: string;
}

/**
 * A transaction that its session holds open until the outcome is known, as PostgreSQL does not prepare it
 * (docs/internals/unprepared.md).
 */
export interface HeldTransaction {
  /** Its id in PostgreSQL, by which an origin is sealed for it. */
  readonly xid: bigint;
  /** Calls back when PostgreSQL, asked from now on, has shown it to be still open; never if it is not. */
  confirm(isOpen: () => void): void;
  /** Resolves when it is committed, and the origin free again. Rejects where it may not be. */
  commit(origin: LentOrigin): Promise<void>;
  /** Resolves when nothing is left of it. */
  rollBack(): Promise<void>;
}

/** A transaction that is being committed. */
export interface PendingCommit {
  /**
   * Where the coordinator is in another process, PREPARE TRANSACTION must wait for this: what comes out of the WAL
   * under a name that the coordinator does not know is taken for a leftover. Never rejects.
   */
  readonly known?: Promise<void>;
  prepared(error: PgError | undefined): void;
  /** Rolls it back if a replay waits for a table lock, at once or `after` so many milliseconds of that wait. */
  interrupt(error: PgError, after?: number): void;
  /** The session that held it is gone. */
  lost(error: PgError): void;
  readonly outcome: Promise<CommitOutcome>;
}
