import type { PgError } from '../runtime/errors.ts';
import type { Gid } from '../runtime/ids.ts';

/** One advisory lock of a session. */
export interface HeldLock {
  /** The lock's key as text: `5` for a single bigint, or `1,2` for a pair of integers. */
  readonly key: string;
  readonly shared: boolean;
}

export interface LockWait {
  /**
   * Undefined until the wait is over. An error can be sent to the client unchanged. `doubtful` means that the lock is
   * granted, but that the statement must run again, because another node may have held the lock while it ran.
   */
  readonly result: 'granted' | 'doubtful' | 'denied' | 'released' | PgError | undefined;
  /**
   * Withdraws the request, and ends the wait with `error`. A call in a worker process can come too late, because the
   * core may already have granted the lock.
   */
  cancel(error: PgError): void;
}

export interface AcquireOptions {
  /** If false, the request is denied instead of waiting. */
  readonly wait: boolean;
  /** The session's lock_timeout and statement_timeout in milliseconds. 0 disables a timeout. */
  readonly lockTimeout: number;
  readonly statementTimeout: number;
  /** Milliseconds of waiting before deadlock detection starts to ask PostgreSQL which backends this session blocks. */
  readonly deadlockTimeout: number;
  /** The process ID of the session's backend. */
  readonly backend: number;
}

/**
 * Tracks a statement whose advisory locks cannot be determined in advance. The local server grants the locks first. The
 * session then requests them from the cluster with `confirm`, before the statement's results become visible.
 */
export interface UnforeseenLocks {
  /** Whether the statement may begin. The proxy must first take other nodes' advisory locks on the local server. */
  readonly ready: boolean;
  /**
   * Requests from the cluster a lock that the local server has already granted. Besides `granted`, the result can be:
   *
   * - `denied`: another node holds the lock.
   * - `doubtful`: the lock is granted, but another node may have held it since the statement began. The statement may
   *   have missed that node's changes, and must run again.
   */
  confirm(lock: HeldLock, wake: () => void): LockWait;
  /** Whether another node has held any advisory lock since the statement began. */
  isContested(): boolean;
  /** Called when the statement has ended and all its locks have been requested from the cluster. */
  end(): void;
}

export interface UnforeseenOptions {
  /** The process ID of the session's backend. */
  readonly backend: number;
  readonly wake: () => void;
  /** Called when the statement has waited for another node's lock, and the cluster grants that lock to this session. */
  readonly granted: (lock: HeldLock) => void;
  /** Called when the statement cannot get the lock that it waits for, as in a deadlock. */
  readonly failed: (error: PgError) => void;
}

/** The cluster-wide advisory locks of one session. A session has at most one wait in progress. */
export interface LockSession {
  /** Requests a lock. `wake` is called when `result` is set, possibly synchronously. */
  acquire(key: string, shared: boolean, options: AcquireOptions, wake: () => void): LockWait;
  /** Must be called before a statement whose advisory locks cannot be determined in advance. */
  unforeseen(options: UnforeseenOptions): UnforeseenLocks;
  release(locks: readonly (readonly [key: string, shared: boolean])[], wake: () => void): LockWait;
  /** Lets the cluster release locks as soon as a transaction commits. The later call of `release` then seldom waits. */
  releaseWith(gid: Gid, locks: readonly (readonly [key: string, shared: boolean])[]): void;
  /**
   * Whether the session's locks are certainly still valid. They can expire unnoticed if this process stalls, so the
   * session must check this before it handles more input.
   */
  readonly areLocksValid: boolean;
  /** Releases all locks when the session ends. */
  close(): void;
}

export interface ClusterLocks {
  /**
   * Registers a session. `lost` is called, with the error for the client, when the session must be terminated at once
   * because its locks may be granted to other sessions.
   */
  open(database: string, lost: (error: PgError) => void): LockSession;
}
