import type { PgError } from '../runtime/errors.ts';
import type { Gid, Lsn } from '../runtime/ids.ts';

/** A local session whose transaction may have to be aborted because it blocks a replay. */
export interface ConflictVictim {
  /**
   * The open transaction's gid, if the transaction is protected: only the replay of an older transaction may abort it.
   * A transaction is protected:
   *
   * - once it has requested the write lease;
   * - once it locks whole tables, but not when it has been idle for more than a second.
   *
   * If undefined, the transaction loses against every replay until it is prepared.
   */
  readonly precedence: Gid | undefined;
  /**
   * True if the session is rewriting a table. A replay then waits for the session, as a writer would on a single
   * server, and this node's vote does not count as overdue meanwhile.
   */
  readonly isRewrite?: boolean;
  /**
   * True for a client's session, as opposed to one of the proxy's own. A replayed schema statement may wait for a
   * client's table locks. It must not wait for the proxy's sessions: those may be waiting for the statement's origin,
   * and no server would detect that deadlock.
   */
  readonly isClient?: boolean;
  /**
   * Whether the session has the write lease turned on. Its client then expects no error 40001, so a replay waits for
   * the session's table locks even if the replayed transaction did not use the lease.
   */
  readonly usesLease?: boolean;
  /**
   * The gid of the session's unprepared transaction, while its commit is being decided. In a conflict, such a
   * transaction is treated as if it were prepared.
   */
  readonly unpreparedGid?: Gid | undefined;
  /**
   * Rolls back the open transaction, and sends `error` as the answer to the client's current or next statement. Returns
   * false, and does nothing, if no transaction is open or if it is already being prepared or aborted.
   */
  abort(error: PgError): boolean | Promise<boolean>;
  /**
   * Makes a client's session call `Commits.endHeadStarts` before it acts on a rollback, because more of its changes are
   * about to be offered. Returns undefined if the session has ended. Never rejects.
   */
  watchRollbacks?(): WatchedTransaction | undefined | Promise<WatchedTransaction | undefined>;
}

export interface WatchedTransaction {
  /** `PossibleLocks.from`, if the transaction's statements so far require a search of its WAL. */
  readonly searchFrom: Lsn | undefined;
  /** Whether the session may have disabled foreign key checks with session_replication_role. */
  readonly maySkipChecks: boolean;
}

/** The sessions by backend process ID, so that the session that blocks a replay can be found. */
export interface VictimRegistry {
  add(backendPid: number, victim: ConflictVictim): void;
  remove(backendPid: number): void;
}
