import type { PgError } from '../runtime/errors.ts';

/** One advisory lock of a session. */
export interface HeldLock {
  /** `5`, or `1,2` for a key of two. */
  readonly key: string;
  readonly shared: boolean;
}

export interface LockWait {
  /** Undefined until it is over; the error is ready to be sent. `doubtful`: granted, see UnforeseenLocks. */
  readonly result: 'granted' | 'doubtful' | 'denied' | 'released' | PgError | undefined;
  /** Ends the wait with this error; what was asked for is taken back. In a worker it may have been granted by then. */
  cancel(error: PgError): void;
}

export interface AcquireOptions {
  /** False: denied where it would have to wait. */
  readonly wait: boolean;
  /** Milliseconds, 0 for none. */
  readonly lockTimeout: number;
  readonly statementTimeout: number;
  /** Milliseconds after which PostgreSQL is asked, again and again, who waits there for this session's transaction. */
  readonly deadlockTimeout: number;
  /** Process id of the session's server connection. */
  readonly backend: number;
}

/**
 * A statement of which nobody can tell beforehand what advisory locks it takes: PostgreSQL gives them to it, and the
 * cluster is asked afterwards (`claim`), before anybody learns of it.
 */
export interface UnforeseenLocks {
  /** False while the statement must not begin yet: what other nodes have is to be held in this PostgreSQL as well. */
  readonly ready: boolean;
  /**
   * Denied where another node has the lock. Doubtful where one may have had it since the statement began, which may
   * have read before what was done under the lock: granted all the same, for another attempt.
   */
  claim(lock: HeldLock, wake: () => void): LockWait;
  /** Whether another node has had some lock since the statement began. */
  isContested(): boolean;
  /** The statement is over, and all is claimed. */
  end(): void;
}

export interface UnforeseenOptions {
  /** Process id of the session's server connection. */
  readonly backend: number;
  readonly wake: () => void;
  /** The statement waited for another node, and the cluster has given it the lock. */
  readonly took: (lock: HeldLock) => void;
  /** It can't have what it waits for: a deadlock. */
  readonly failed: (error: PgError) => void;
}

/** Advisory locks of one session, held in the whole cluster. One wait at a time. */
export interface LockSession {
  /** `wake` is called when `result` is set, which may be at once. */
  acquire(key: string, shared: boolean, options: AcquireOptions, wake: () => void): LockWait;
  /** Before a statement that takes locks of its own accord. */
  unforeseen(options: UnforeseenOptions): UnforeseenLocks;
  release(locks: readonly (readonly [key: string, shared: boolean])[], wake: () => void): LockWait;
  /** Whether what it holds is surely its own still: to be asked before the session goes on after a pause. */
  readonly isSure: boolean;
  /** The session is gone: everything is released. */
  close(): void;
}

export interface ClusterLocks {
  /**
   * `lost` is called when the session must end at once, with the error for its client: others may be given what it
   * holds.
   */
  open(database: string, lost: (error: PgError) => void): LockSession;
}
