/** The rules for the events that can end a wait early. wait.ts applies them. */
interface WaitRules {
  /**
   * The effect of a cancel request.
   * - `fails`: the wait ends with 57014.
   * - `delegated`: the cluster gets the request and reports the result, because it may have work to undo.
   * - `coordinator`: the transaction is rolled back only if its replay waits for a table lock.
   * - `ignored`: the wait continues. The request goes to the backend, which ignores it if it is idle.
   */
  readonly cancel: 'fails' | 'delegated' | 'coordinator' | 'ignored';
  /**
   * The effect of lock_timeout and statement_timeout.
   * - `fails`: the wait ends with the error of the shorter timeout.
   * - `delegated`: the session passes the timeouts to the cluster, which reports when one expires.
   *
   * `fails` works only inside a transaction block, because the session queries the two settings there. That includes
   * autocommit statements, for which the proxy sends its own BEGIN. No timeout applies if the waiting statement is the
   * BEGIN of a SERIALIZABLE transaction, or runs inside a stored procedure that commits.
   */
  readonly timeout: 'fails' | 'delegated' | 'ignored';
  /**
   * The effect of a conflict that the transaction loses during the wait.
   * - `fails`: the wait ends with the conflict's error.
   * - `ends`: the wait ends without an error, and a later step finds the transaction aborted.
   * - `ignored`: the wait continues, and a later step finds the transaction aborted.
   * - `refused`: the transaction cannot be aborted during this wait.
   */
  readonly conflict: 'fails' | 'ends' | 'ignored' | 'refused';
}

const UNINTERRUPTED = { cancel: 'ignored', timeout: 'ignored', conflict: 'ignored' } as const;

/** Every reason for which a statement waits inside the proxy. To find a wait's code, search the source for its name. */
export const WAIT_REASONS = {
  // The following waits occur before the statement runs.

  /**
   * The session has lost a conflict, and sessions that lost earlier retry first. Limited by `conflicts.retry_patience`.
   * Sessions that use the write lease, as is the default, never queue.
   */
  'retry queue': { cancel: 'fails', timeout: 'ignored', conflict: 'ignored' },
  /**
   * This node has yet to commit the transactions in flight, or those that multimaster.read_level or
   * multimaster.read_after requires. Limited by `reads.wait_timeout`.
   */
  'read barrier': { cancel: 'delegated', timeout: 'ignored', conflict: 'ends' },
  /** The leader has yet to confirm that this node is still a member. Limited by `heartbeat.timeout`. */
  'membership proof': { cancel: 'fails', timeout: 'ignored', conflict: 'ends' },
  /** This node has yet to rejoin the cluster. Limited by `session.readmission_timeout`. */
  readmission: { cancel: 'fails', timeout: 'ignored', conflict: 'ends' },
  /** The statement reads pg_prepared_xacts, or a function or view whose result the proxy supplies. */
  'cluster state': UNINTERRUPTED,
  /** Another thread is parsing a long or deeply nested text. */
  'parser thread': { cancel: 'fails', timeout: 'ignored', conflict: 'ignored' },
  /**
   * This node has yet to become the lease holder. SERIALIZABLE transactions need that. Other writers need it too if
   * some proxy runs a version without scopes.
   */
  'whole lease': { cancel: 'fails', timeout: 'fails', conflict: 'ends' },
  /** The arbiter has yet to grant the statement's rows, keys or tables. Another node's transaction may have them. */
  'lease scopes': { cancel: 'fails', timeout: 'fails', conflict: 'fails' },
  /** The arbiter has yet to answer whether another node may be deleting a key of an autocommit statement. */
  'removal check': { cancel: 'fails', timeout: 'ignored', conflict: 'ignored' },
  /** Head starts have yet to roll back for a statement without scopes, which may not wait for their locks. */
  'head starts': { cancel: 'fails', timeout: 'ignored', conflict: 'ignored' },
  /** Transactions on any node still use the tables that a migration will lock. */
  'table users': { cancel: 'fails', timeout: 'delegated', conflict: 'fails' },
  /** The statement's sequences are moving to this node, so that their values are in time order. */
  'sequence handover': { cancel: 'fails', timeout: 'fails', conflict: 'ends' },
  /** The values that the transaction has taken from sequences are being checked and reserved. */
  'sequence check': { cancel: 'fails', timeout: 'ignored', conflict: 'ends' },
  /** The cluster has yet to grant an advisory lock that the statement names. */
  'advisory lock': { cancel: 'delegated', timeout: 'delegated', conflict: 'fails' },
  /**
   * The statement may take advisory locks that its text does not show. The proxy first takes, on this server, the
   * advisory locks that other nodes hold, so that the statement blocks on them in PostgreSQL.
   */
  'advisory stand-ins': { cancel: 'ignored', timeout: 'ignored', conflict: 'ends' },

  // The following waits occur while the cluster runs the statement on the session's behalf.

  /**
   * The nodes are running the statement as a job, such as CREATE INDEX CONCURRENTLY. That job waits for old snapshots,
   * but the waiting session holds a snapshot only briefly, if at all.
   */
  'cluster job': { cancel: 'delegated', timeout: 'delegated', conflict: 'refused' },

  // The following waits occur after the statement, or at COMMIT.

  /** The cluster has yet to confirm an advisory lock that PostgreSQL has granted. */
  'advisory confirmation': { cancel: 'ignored', timeout: 'ignored', conflict: 'ends' },
  /** The cluster is recording which advisory locks the backend has released or kept. */
  'advisory settlement': UNINTERRUPTED,
  /**
   * Another connection is reading the committed state of roles and databases. The session compares that with its own
   * view, to find what its transaction has changed.
   */
  'shared objects': UNINTERRUPTED,
  /** A separate transaction is allocating sequence values to this node. */
  'sequence allocation': UNINTERRUPTED,
  /** The decoder has yet to catch up with this large transaction, and small transactions are passing it. */
  'decoder backlog': { cancel: 'fails', timeout: 'ignored', conflict: 'ends' },
  /** The client's router has yet to acknowledge the announcement of the commit. */
  'router acknowledgment': { cancel: 'ignored', timeout: 'ignored', conflict: 'ends' },
  /** The members replay the transaction and vote, the log decides, and the nodes commit. */
  'commit protocol': { cancel: 'coordinator', timeout: 'ignored', conflict: 'refused' },
  /** The transaction's replay waits for a table lock on another node. */
  'blocked replay': { cancel: 'coordinator', timeout: 'delegated', conflict: 'refused' },
  /** The committed transaction's notifications are on their way to this node's server. */
  'notification delivery': UNINTERRUPTED,
} as const satisfies Record<string, WaitRules>;

export type WaitReason = keyof typeof WAIT_REASONS;

/** The wait reasons whose rules match `Rules`. */
export type ReasonWith<Rules extends Partial<WaitRules>> = {
  [Reason in WaitReason]: (typeof WAIT_REASONS)[Reason] extends Rules ? Reason : never;
}[WaitReason];
