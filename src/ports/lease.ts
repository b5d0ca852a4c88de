import type { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { Scope } from '../sql/core/scopes.ts';
import type { LockSchemaChanges, SchemaCursor } from '../sql/scopes/schema.ts';
import type { WideScope } from '../sql/scopes/wide.ts';
import type { Migrations, SchemaWaits } from './migrations.ts';

export interface LeaseRequest {
  readonly gid: Gid;
  readonly database: string;
  /** The process ID of the client's backend, or 0 for a transaction of the proxy. */
  readonly backend: number;
}

/**
 * The state of a transaction's request to make its own node the lease holder.
 *
 * - `granted`: the transaction may run. The node either holds the lease, or has given up trying to get it.
 * - `revoked`: the transaction lost the lease before it ended.
 */
export type TicketState = 'waiting' | 'granted' | 'revoked';

/**
 * A transaction's request for the whole lease rather than for individual scopes. The transaction waits until its own
 * node is the lease holder.
 */
export interface LeaseTicket {
  readonly state: TicketState;
  /** Requests the lease again, after `state` has become `revoked`. */
  renew(): void;
  /** Marks the request as urgent, because the waiting statement has a short timeout. */
  hurry(): void;
  /** Releases the lease, or cancels the wait for it. Idempotent. */
  end(): void;
}

/**
 * The reasons for running a granted statement under a savepoint, so that it can step back (docs/internals/lease.md).
 *
 * - `possible`: an open transaction may block the statement.
 * - `passed`: the statement overlaps a statement that is running on another node. The two must not wait for the same
 *   row, so this statement steps back whenever it is blocked.
 */
export const CONTENTIONS = ['possible', 'passed'] as const;
export type Contention = (typeof CONTENTIONS)[number];

/** A session's message to the core about its transaction's claim. */
export type ClaimStep =
  /** Requests scopes. A transaction numbers its requests from 1, and has at most one pending at a time. */
  | { readonly type: 'ask'; readonly request: number; readonly scopes: readonly Scope[] }
  /** Marks the pending request as urgent, because the waiting statement has a short timeout. */
  | { readonly type: 'hurry' }
  | { readonly type: 'withdraw' }
  /** Reports that the statement of the pending request is able to step back. */
  | { readonly type: 'can-step-back' }
  /** The client has run ROLLBACK TO SAVEPOINT, which may have released locks on this node. */
  | { readonly type: 'rolled-back' }
  /** A statement begins to run under a savepoint. A transaction numbers these attempts from 1. */
  | { readonly type: 'attempt'; readonly serial: number; readonly scopes: readonly Scope[] }
  /** The attempt can no longer step back. If it has done so, the next request waits for the end of any of `awaited`. */
  | { readonly type: 'attempt-ended'; readonly awaited?: readonly Gid[] }
  /**
   * Reports the scopes of the running statements. Sent in answer to `recalled`, and again when those statements end.
   * `granted` is the number of the last request whose grant the session has received.
   */
  | { readonly type: 'running'; readonly granted: number; readonly scopes: readonly Scope[] };

export type ClaimNotice =
  /** The statement may run. If `isHeld` is false, it runs without its scopes, because the arbiter is unreachable. */
  | { readonly type: 'granted'; readonly request: number; readonly isHeld: boolean; readonly isContended?: true }
  /** The attempt should step back. The transactions `awaited` have blocked it for `waited` milliseconds. */
  | { readonly type: 'step-back'; readonly serial: number; readonly awaited: readonly Gid[]; readonly waited: number }
  /** The statement has NOWAIT and would have to wait, or this is the answer to `Scope.removalCheck`. */
  | { readonly type: 'refused'; readonly request: number; readonly table: string }
  /** Another node waits for this claim. Later statements must request their scopes again, even those granted before. */
  | { readonly type: 'recalled' };

export interface ClaimHandle {
  step(step: ClaimStep): void;
  /** Releases all scopes of the claim. Idempotent. */
  end(): void;
}

/** The interface through which sessions request scopes of the write lease. */
export interface Claims {
  /** Returns the next changes to the lock schema, or undefined if they cannot be read. Never rejects. */
  schema(database: string, after: SchemaCursor | undefined): Promise<LockSchemaChanges | undefined>;
  /** Records a request in the metrics and the log. */
  reportWide(scope: WideScope): void;
  /** Opens a transaction's claim. `listener` may be called synchronously from `ClaimHandle.step`. */
  open(transaction: LeaseRequest, listener: (notice: ClaimNotice) => void): ClaimHandle;
}

/** This node's head starts (docs/internals/head-start.md). */
export interface HeadStartLocks {
  /** 0 if no transaction is offered to this node. It changes before a head start locks rows of another table. */
  readonly edition: number;
  /** Ends the head starts on these tables. If there are any, returns a promise for their rollback. It never rejects. */
  free(database: string, tables: readonly string[]): Promise<unknown> | undefined;
}

/**
 * The write lease (docs/internals/lease.md). One node at a time holds it, but all members write concurrently: the lease
 * holder acts as the arbiter, and grants scopes to the transactions of every node.
 */
export interface Lease {
  readonly schemaWaits: SchemaWaits;
  /** The value of `multimaster.write_lease` for sessions that do not set it. */
  readonly isDefault: boolean;
  /** False if this node is the only member. SERIALIZABLE transactions use the lease even then. */
  readonly isAvailable: boolean;
  readonly migrations: Migrations;
  /** For statements that run without scopes. A grant of scopes makes room by itself. */
  readonly headStarts: HeadStartLocks;
  /** Transactions claim scopes through this. Only SERIALIZABLE transactions also call `request`. */
  readonly claims: Claims;
  /**
   * Checks whether a SERIALIZABLE transaction that has written may commit on this node. Returns the lease term for
   * `CommitRequest.serializable`, or the client's error. `after` is a reading of performance.now() from before the
   * transaction began.
   */
  admit(after: number): LogIndex | PgError;
  /**
   * Requests that this node hold the lease for a transaction. `wake` is called whenever the result's `state` changes,
   * but not during this call.
   */
  request(request: LeaseRequest, wake: () => void): LeaseTicket;
}
