import type { PgError } from '../runtime/errors.ts';
import type { Gid } from '../runtime/ids.ts';

/** A client's transaction that another node's transaction may have to overrule. */
export interface ConflictVictim {
  /**
   * The name of the transaction in progress, where it does not give way to every other but to older ones only: when it
   * has taken the write lease, or while it runs a statement that locks whole tables. Undefined for every other
   * transaction that is not prepared.
   */
  readonly precedence: Gid | undefined;
  /**
   * Whoever it stands in the way of waits, as on one server, and is not taken for lost meanwhile: the rewrite of a
   * table.
   */
  readonly awaited?: boolean;
  /**
   * True for a client's session, which a schema statement under the lease waits for. The proxy's own sessions may be
   * waiting for that statement's node, where no server would detect the deadlock.
   */
  readonly isClient?: boolean;
  /** True if the session expects no 40001, so that a replay without the lease waits for its tables too. */
  readonly usesLease?: boolean;
  /**
   * The transaction in progress, where it is held until its outcome is known: it can only be overruled as a prepared
   * one is.
   */
  readonly held?: Gid | undefined;
  /**
   * Rolls back the transaction in progress, if it is not being prepared yet, and lets the client find `error` as the
   * answer to its current or next statement. Does nothing when no transaction is open, or it has been told before.
   * Answers whether it did something.
   */
  abort(error: PgError): boolean | Promise<boolean>;
}

/** Sessions by the process id of their server connection, so that the blocker of a replay can be found. */
export interface VictimRegistry {
  add(backendPid: number, victim: ConflictVictim): void;
  remove(backendPid: number): void;
}
