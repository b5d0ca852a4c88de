import type { Gid, NodeId } from '../runtime/ids.ts';
import type { ForeseenLocks, StrongMode } from '../sql/lock-modes.ts';

/** A statement that is about to lock tables. Its transaction holds the write lease. */
export interface Migration extends Pick<ForeseenLocks, 'locks' | 'when'> {
  readonly gid: Gid;
  readonly database: string;
  /** The process ID of the session's backend. */
  readonly backend: number;
  readonly role: string;
  readonly searchPath: string;
  /** Milliseconds for which the statement may wait for the users of its tables, or undefined for no limit. */
  readonly limit: number | undefined;
  /** Whether the statement may wait in the lock queue of the local server. */
  readonly mayQueue: boolean;
}

/** A lock on an existing relation, whose name is qualified and quoted. */
export type RelationLock = readonly [relation: string, mode: StrongMode];

/** The process ID that represents a prepared transaction, as in pg_blocking_pids(). */
export const PREPARED_PID = 0;

/** A transaction that holds a table lock that conflicts with a migration. */
export interface TableUser {
  readonly pid: number;
  /** The virtual transaction ID. */
  readonly transaction: string;
  readonly relation: string;
  /** Milliseconds since the transaction began. */
  readonly age: number;
  /** Whether the transaction is itself waiting for a lock. */
  readonly isWaiting: boolean;
}

export interface NodeUser extends TableUser {
  readonly node: NodeId;
}

export type MigrationStep =
  | { readonly type: 'run' }
  /** The table users have ended, but the migration released the lease during the wait and must request it again. */
  | { readonly type: 'ask-again' }
  /**
   * All table users are on this node. The session waits for these locks in PostgreSQL, and cancels that wait if
   * `Migrations.contested` resolves.
   */
  | { readonly type: 'queue'; readonly locks: readonly RelationLock[] }
  /**
   * A table user may be waiting for the migration. The statement runs, so that PostgreSQL can detect a real deadlock.
   */
  | { readonly type: 'deadlock' }
  | { readonly type: 'timed-out'; readonly user: NodeUser };

/**
 * Makes statements that lock tables wait for those tables' users (docs/internals/migrations.md). No promise rejects.
 */
export interface Migrations {
  /**
   * The databases in which transaction blocks must take the write lease before they read. A change replaces the array,
   * so callers can compare by identity.
   */
  readonly databases: readonly string[];
  wait(migration: Migration): Promise<MigrationStep>;
  /** Resolves when the migration must leave its lock queue, because another node is waiting for the lease. */
  contested(gid: Gid): Promise<void>;
  /** Ends a pending `wait` or `contested`. The end of the transaction has the same effect. */
  stop(gid: Gid): void;
}
