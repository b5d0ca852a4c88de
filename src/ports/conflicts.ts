import type { PgError } from '../runtime/errors.ts';
import type { Gid } from '../runtime/ids.ts';

/** A local session whose transaction may have to be aborted because it blocks a replay. */
export interface ConflictVictim {
  /**
   * The gid of the open transaction if it has conflict priority, so that it loses only against older transactions. A
   * transaction has priority once it has taken the write lease, or while it runs a statement that locks whole tables.
   * Undefined for other transactions that are not yet prepared, which lose against every replay.
   */
  readonly precedence: Gid | undefined;
  /**
   * True for a table rewrite. A replay that it blocks waits as on a single server, and the replay's vote does not count
   * as overdue meanwhile.
   */
  readonly isRewrite?: boolean;
  /**
   * True for a client's session. The replay of a schema statement under the lease waits only for such sessions. The
   * proxy's own sessions may be waiting for that statement's node, and no server would detect that deadlock.
   */
  readonly isClient?: boolean;
  /**
   * Whether the session uses the lease, and so expects no 40001. Even a replay without the lease then waits for its
   * table locks.
   */
  readonly usesLease?: boolean;
  /**
   * The gid of the session's unprepared transaction, while that waits for its outcome. Conflicts with such a
   * transaction follow the rules for prepared transactions.
   */
  readonly unpreparedGid?: Gid | undefined;
  /**
   * Rolls back the open transaction, and sends `error` as the answer to the client's current or next statement. Returns
   * false, and does nothing, if no transaction is open or if it is already being prepared or aborted.
   */
  abort(error: PgError): boolean | Promise<boolean>;
}

/** The sessions by backend process ID, so that the session that blocks a replay can be found. */
export interface VictimRegistry {
  add(backendPid: number, victim: ConflictVictim): void;
  remove(backendPid: number): void;
}
