import type { Gid, NodeId } from '../runtime/ids.ts';
import type { ForeseenLocks, StrongMode } from '../sql/schema/lock-modes.ts';
import type { NameUse } from '../sql/name-use.ts';

/** A statement that is about to lock tables, in a transaction that uses the write lease. */
export interface Migration extends Pick<ForeseenLocks, 'locks' | 'when'> {
  readonly gid: Gid;
  readonly database: string;
  /** The process ID of the session's backend. */
  readonly backend: number;
  readonly role: string;
  readonly searchPath: string;
  /** Milliseconds for which the statement may wait for other transactions' table locks. Undefined means no limit. */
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
  /**
   * The blocking transactions have ended. The migration gave up the lease while it waited, and must request it again.
   */
  | { readonly type: 'ask-again' }
  /**
   * All blocking transactions are on this node, so the session waits for `locks` in PostgreSQL's own lock queue. It
   * must leave that queue if `Migrations.contested` resolves.
   */
  | { readonly type: 'queue'; readonly locks: readonly RelationLock[] }
  /**
   * A blocking transaction may itself be waiting for the migration. The statement runs without further waiting in the
   * proxy, so that PostgreSQL detects the deadlock if there is one.
   */
  | { readonly type: 'deadlock' }
  | { readonly type: 'timed-out'; readonly user: NodeUser };

/**
 * Makes a statement that locks tables wait for the transactions that use those tables on any node
 * (docs/internals/migrations.md). The returned promises never reject.
 */
export interface Migrations {
  /**
   * The databases with pending migrations. In these, a transaction block must request the write lease even to read. A
   * change replaces the array, so callers can compare by identity.
   */
  readonly databases: readonly string[];
  wait(migration: Migration): Promise<MigrationStep>;
  /** Resolves when another node waits for the lease, so that the migration must leave PostgreSQL's lock queue. */
  contested(gid: Gid): Promise<void>;
  /** Ends a pending `wait` or `contested`. The end of the transaction has the same effect. */
  stop(gid: Gid): void;
}

/** A top-level schema statement that is about to run. */
export interface SchemaStatement extends NameUse, Pick<Migration, 'gid' | 'database' | 'backend'> {}

/** Orders the schema changes that PostgreSQL's locks do not order. The returned promises never reject. */
export interface SchemaWaits {
  /** Registers the statement and resolves to true, unless it may wait and another transaction blocks it. */
  enter(statement: SchemaStatement, mayWait: boolean): Promise<boolean>;
  /**
   * Resolves to true when nothing blocks the statement, and to false after `limit` milliseconds or in a possible
   * deadlock. The transaction may have given up the lease by then.
   */
  wait(statement: SchemaStatement, limit: number): Promise<boolean>;
  /** Unregisters the transaction's statements, and ends its wait. */
  leave(gid: Gid): void;
}
