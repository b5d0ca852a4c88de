import type { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { Scope } from '../sql/core/scopes.ts';
import type { LockSchema } from '../sql/scopes/schema.ts';
import type { Migrations } from './migrations.ts';

export interface LeaseRequest {
  readonly gid: Gid;
  readonly database: string;
  /** The process ID of the client's backend, or 0 for a transaction of the proxy. */
  readonly backend: number;
}

/**
 * The state of a request for the whole lease. `granted` lets the transaction run, and is also used when the node could
 * not obtain the lease. `revoked` means that the transaction lost the lease while it was open.
 */
export type TicketState = 'waiting' | 'granted' | 'revoked';

/** One transaction's request for the whole lease. */
export interface LeaseTicket {
  readonly state: TicketState;
  /** Requests the lease again for a revoked ticket. */
  renew(): void;
  /** Marks the request as urgent, because the waiting statement has a short timeout. */
  hurry(): void;
  /** Releases the lease, or cancels the wait for it. Idempotent. */
  end(): void;
}

/** A session's message to the core about its transaction's claim. */
export type ClaimStep =
  /** Requests scopes. A transaction numbers its requests from 1, and has at most one open request. */
  | { readonly type: 'ask'; readonly request: number; readonly scopes: readonly Scope[] }
  /** Marks the open request as urgent, because the waiting statement has a short timeout. */
  | { readonly type: 'hurry' }
  | { readonly type: 'withdraw' }
  /**
   * Reports the scopes of the running statements. Sent in answer to `recalled`, and again when those statements end.
   * `granted` is the number of the last request whose grant the session has received.
   */
  | { readonly type: 'running'; readonly granted: number; readonly scopes: readonly Scope[] };

export type ClaimNotice =
  /** The statement may run. `isHeld` is false if this node could not reach the arbiter. */
  | { readonly type: 'granted'; readonly request: number; readonly isHeld: boolean }
  /** A statement with NOWAIT would have to wait. */
  | { readonly type: 'refused'; readonly request: number; readonly table: string }
  /** The transaction must ask again for every scope that its next statements need. */
  | { readonly type: 'recalled' };

export interface ClaimHandle {
  step(step: ClaimStep): void;
  /** Releases all scopes of the claim. Idempotent. */
  end(): void;
}

/** The interface through which sessions request scopes of the write lease. */
export interface Claims {
  /** Returns the catalog data from which scopes are computed, or undefined if it cannot be read. Never rejects. */
  schema(database: string): Promise<LockSchema | undefined>;
  /** Opens a transaction's claim. `listener` may be called synchronously from `ClaimHandle.step`. */
  open(transaction: LeaseRequest, listener: (notice: ClaimNotice) => void): ClaimHandle;
}

/** The write lease (docs/internals/lease.md). One node at a time holds it. */
export interface Lease {
  /** The value of `multimaster.write_lease` for sessions that do not set it. */
  readonly isDefault: boolean;
  /**
   * False while some proxy is too old for the lease, or this node is the only member. SERIALIZABLE transactions use the
   * lease regardless.
   */
  readonly isAvailable: boolean;
  /** Undefined while some proxy is too old to coordinate migrations. */
  readonly migrations?: Migrations | undefined;
  /** Undefined while some proxy is too old for scopes. With scopes, only SERIALIZABLE transactions need `request`. */
  readonly claims?: Claims | undefined;
  /**
   * Checks a SERIALIZABLE transaction that has written. Returns the term to pass in `CommitRequest.serializable`, or
   * the reason why it must not commit on this node. The transaction began later than `after`, in monotonic
   * milliseconds.
   */
  admit(after: number): LogIndex | PgError;
  /** Requests the whole lease. `wake` is called at each change of the ticket's state after this call has returned. */
  request(request: LeaseRequest, wake: () => void): LeaseTicket;
}
