import type { Gid, NodeId } from '../runtime/ids.ts';
import type { ForeseenLocks, StrongMode } from '../sql/lock-modes.ts';

/** A statement that is about to lock tables. Its transaction holds the write lease. */
export interface Migration extends Pick<ForeseenLocks, 'locks' | 'when'> {
  readonly gid: Gid;
  readonly database: string;
  /** The process ID of its backend. */
  readonly backend: number;
  readonly role: string;
  readonly searchPath: string;
  /** Milliseconds that it may wait for the users of its tables, or undefined for no limit. */
  readonly limit: number | undefined;
  /** True if it may wait in the lock queue of its own server. */
  readonly mayQueue: boolean;
}

/** A lock on an existing relation, whose name is qualified and quoted. */
export type RelationLock = readonly [relation: string, mode: StrongMode];

/** As in pg_blocking_pids(), the process ID that stands for a prepared transaction. */
export const PREPARED_PID = 0;

/** A transaction that holds a conflicting lock. */
export interface TableUser {
  readonly pid: number;
  /** Its virtual transaction ID. */
  readonly transaction: string;
  readonly relation: string;
  /** Milliseconds since it began. */
  readonly age: number;
  /** True if it waits for a lock itself. */
  readonly isWaiting: boolean;
}

export interface NodeUser extends TableUser {
  readonly node: NodeId;
}

export type MigrationStep =
  | { readonly type: 'run' }
  /** The users have ended, but the transaction has let the lease go meanwhile. */
  | { readonly type: 'ask-again' }
  /** All users are on this node. The session takes these locks, until `Migrations.contested` resolves. */
  | { readonly type: 'queue'; readonly locks: readonly RelationLock[] }
  /** A user may be waiting for the migration. The statement runs, since only a wait in PostgreSQL can show that. */
  | { readonly type: 'deadlock' }
  | { readonly type: 'timed-out'; readonly user: NodeUser };

/** The waits of statements that lock tables (docs/internals/migrations.md). No promise rejects. */
export interface Migrations {
  /** The databases in which blocks must take the write lease before they read. The same array until it changes. */
  readonly databases: readonly string[];
  wait(migration: Migration): Promise<MigrationStep>;
  /** Resolves when the lock queue keeps the lease from another node. */
  contested(gid: Gid): Promise<void>;
  /** Ends either wait, as the end of the transaction does. */
  stop(gid: Gid): void;
}
