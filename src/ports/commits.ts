import type { ClientName, StatementTimes } from '../commit/core/types.ts';
import type { RetrySlot } from '../commit/retry-queue.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex, Lsn } from '../runtime/ids.ts';
import type { CommitLevel } from './commit-level.ts';
import type { Lease } from './lease.ts';
import type { ClusterLocks } from './locks.ts';
import type { Reads } from './reads.ts';
import type { TwoPhase } from './two-phase.ts';

/** The outcome of a coordinated transaction, to be reported to its client. */
export type CommitOutcome =
  | { readonly type: 'committed'; readonly index: LogIndex }
  /** The transaction is rolled back on every node. `error` can be sent to the client unchanged. */
  | { readonly type: 'aborted'; readonly error: PgError }
  /** This node could not learn the decision. `error` is 08007, with the gid in DETAIL. */
  | { readonly type: 'unknown'; readonly error: PgError };

/** A timeout in milliseconds, and the error that the client gets when it expires. */
export interface Timeout {
  readonly after: number;
  readonly error: PgError;
}

/** A transaction that is handed to the coordinator. */
export interface CommitRequest {
  readonly gid: Gid;
  readonly database: string;
  readonly level: CommitLevel;
  /** The lease term that `Lease.admit` returned, if the transaction is SERIALIZABLE. */
  readonly serializable?: LogIndex | undefined;
  /** Set for an unprepared transaction, which its session keeps open until the decision. */
  readonly unprepared?: UnpreparedTransaction | undefined;
  /** Set if the client has run PREPARE TRANSACTION. The outcome `committed` then means only "prepared". */
  readonly clientName?: ClientName | undefined;
  /** Set for the transaction of a client. */
  readonly times?: StatementTimes | undefined;
  /** How long the transaction's replay may wait for a table lock. */
  readonly timeout?: Timeout | undefined;
  /** Called once if a replay has to wait for a table lock. */
  readonly onBlocked?: (() => void) | undefined;
}

/** The interface through which a session commits its transactions in the cluster. */
export interface Commits {
  readonly reads: Reads;
  readonly lease: Lease;
  /** Whether this node is a follower. That cannot change while the proxy runs. */
  readonly isFollower: boolean;
  /** The commit level of sessions with `synchronous_commit = on`. */
  readonly defaultLevel: CommitLevel;
  /** The cluster-wide advisory locks. Undefined if advisory locks are local to each node. */
  readonly advisoryLocks?: ClusterLocks | undefined;
  /**
   * Returns the client's error, such as 57P03, if this node cannot accept writes to the database at the moment. Without
   * a database, it returns only an error that applies to the whole node.
   */
  refusal(database?: string): PgError | undefined;
  /**
   * Returns the client's error if this node must not answer reads at the moment. Called before every message, so it
   * must be very cheap.
   */
  readRefusal(): PgError | undefined;
  /** On a follower, returns an error if its data is too old, even if reads are served then. Must be very cheap too. */
  lagError?(): PgError | undefined;
  /**
   * Allocates a transaction's gid, which also determines its conflict priority. Must be called before the probe is
   * sent. An unused gid needs no cleanup.
   *
   * - `senior` is the gid with which the session lost a conflict, if it has not committed since. The new gid inherits
   *   that priority, so a client that retries eventually wins (wound-wait: Rosenkrantz, Stearns, Lewis, 1978).
   * - `isLeased` means that the transaction uses the write lease, and so wins against all transactions that do not.
   */
  allocate(database: string, senior?: Gid, isLeased?: boolean): Gid;
  /**
   * Queues a client that has lost a conflict, to limit how many such clients retry at once on this node. `senior` is
   * the gid of the transaction that lost. The client may retry once the returned slot is `granted`. If it has to wait
   * for the grant, `wake` is called when the wait ends. Returns undefined if the conflict was so long ago that the
   * client need not queue.
   */
  enterRetryQueue(senior: Gid, wake: () => void): RetrySlot | undefined;
  /**
   * Records that the client has been given this gid. `outcome` then treats the transaction as in progress, until its
   * commit begins or `withdraw` is called.
   */
  reveal(gid: Gid): void;
  withdraw(gid: Gid): void;
  /** Returns the outcome of the transaction with this gid, for multimaster.outcome(). Rejects with a PgError. */
  outcome(name: string): Promise<string>;
  /** Returns this node's in-doubt transactions as plain data, for multimaster.in_doubt. */
  inDoubt(): readonly object[];
  /** Nodes, conflicts and events, as plain data (catalog/sql/monitoring/cluster-views.sql). */
  overview(): object;
  /**
   * Resolves when the backend's transaction should be passed to `begin`, and never rejects. Only a large transaction is
   * delayed, so that small ones can pass it. Omitting the call affects only their speed.
   */
  beforePrepare?(database: string, pid: number): Promise<void>;
  /**
   * Resolves when no other node holds locks for changes that the backend has rolled back, or with `hasEnded` for any
   * that it has not prepared. The result is false if none of its changes are offered any more. Never rejects.
   */
  endHeadStarts?(database: string, pid: number, hasEnded: boolean): Promise<boolean>;
  /**
   * Hands a transaction to the coordinator, which alone decides its outcome from then on. Must be called just before
   * PREPARE TRANSACTION is sent; see also `PendingCommit.known`.
   *
   * The caller must pass the server's answer to `PendingCommit.prepared`: undefined on success, or the error. An error
   * of class 08 means that the connection broke first, so the transaction may or may not be prepared.
   * `PendingCommit.outcome` never rejects.
   */
  begin(request: CommitRequest): PendingCommit;
  /**
   * Defers the notifications of a transaction that also ran LISTEN or UNLISTEN, because those statements must take
   * effect first. Must be called before `begin`.
   */
  holdNotifications?(database: string, gid: Gid): void;
  /**
   * Releases the deferred notifications, after LISTEN and UNLISTEN have taken effect or the commit has failed. Resolves
   * when the local server has the notifications. Never rejects.
   */
  releaseNotifications?(database: string, gid: Gid): Promise<void>;
  /**
   * Whether an unprepared transaction may commit. This requires a second member, because a crash of this node would
   * otherwise lose the only copy of the transaction.
   */
  canCommitUnprepared?(): boolean;
  readonly twoPhase?: TwoPhase;
}

/** Describes where to search for a transaction's locks. */
export interface PossibleLocks {
  /** An LSN before the transaction's first WAL record. */
  readonly from: Lsn;
  /** True if the transaction has no table locks but those that queries and row changes take. */
  readonly onlyRows: boolean;
  /** True if only foreign key checks can have locked rows FOR KEY SHARE. A replay repeats those checks. */
  readonly omitsKeyShare?: boolean;
  /** True if the search also audits the transaction's writes (docs/internals/audit.md). */
  readonly isAudited?: boolean;
}

/** Replicates the locks that a transaction has taken without changing rows, as with SELECT FOR UPDATE. */
export interface LockCarrier {
  /** Returns an LSN that precedes all WAL that is written after the call. */
  position(database: string): Lsn;
  /** Adds the transaction's locks to its replicated changes. Must be called before PREPARE TRANSACTION is sent. */
  carry(gid: Gid, locks: PossibleLocks): void;
}

/**
 * The replication origin in which the committer records the committed log index. A session borrows it for the COMMIT of
 * an unprepared transaction.
 */
export interface LentOrigin {
  readonly name: string;
  readonly position: Lsn;
  /** The commit timestamp, in seconds since the Unix epoch. */
  readonly time: number;
  /** A signature that proves to multimaster.take_origin() that the committer has lent this replication origin. */
  readonly seal: string;
}

/**
 * A transaction that PostgreSQL cannot prepare. Its session keeps it open until the outcome is known
 * (docs/internals/unprepared.md).
 */
export interface UnpreparedTransaction {
  /** The transaction ID in PostgreSQL. The committer lets only this transaction commit under its replication origin. */
  readonly xid: bigint;
  /** Queries PostgreSQL, and calls `isOpen` only if the reply shows that the transaction is still open. */
  confirm(isOpen: () => void): void;
  /** Commits under the given replication origin, and then releases it. Rejects if either step may have failed. */
  commit(origin: LentOrigin): Promise<void>;
  /** Resolves when the transaction is rolled back. */
  rollBack(): Promise<void>;
}

/** A transaction that is being committed. */
export interface PendingCommit {
  /**
   * Set only in a worker. Resolves when the coordinator in the core has registered the gid, and never rejects. PREPARE
   * TRANSACTION must wait for this, because the core treats a prepared transaction with an unknown gid as abandoned.
   */
  readonly known?: Promise<void>;
  prepared(error: PgError | undefined): void;
  /**
   * Aborts the transaction, but only if its replay is waiting for a table lock. `after` is the number of milliseconds
   * for which the replay may wait before the abort.
   */
  interrupt(error: PgError, after?: number): void;
  /** Reports that the session of an unprepared transaction has ended. */
  lost(error: PgError): void;
  readonly outcome: Promise<CommitOutcome>;
}
