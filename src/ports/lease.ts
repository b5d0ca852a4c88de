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
 * `granted` is also the state of a transaction whose node cannot obtain the lease. `revoked`: the lease has moved on
 * while the transaction was open.
 */
export type TicketState = 'waiting' | 'granted' | 'revoked';

/** One transaction's request for the whole lease. */
export interface LeaseTicket {
  readonly state: TicketState;
  /** Makes a revoked ticket wait again. */
  renew(): void;
  /** The waiting statement has a short timeout. */
  hurry(): void;
  /** Idempotent. */
  end(): void;
}

/** What a session says about its transaction's claim. */
export type ClaimStep =
  /** The requests of a transaction are numbered from 1, and it has one at a time. */
  | { readonly type: 'ask'; readonly request: number; readonly scopes: readonly Scope[] }
  /** The waiting statement has a short timeout. */
  | { readonly type: 'hurry' }
  | { readonly type: 'withdraw' }
  /** The answer to `recalled`, and again when those statements end. `granted` is the last grant that it knows. */
  | { readonly type: 'running'; readonly granted: number; readonly scopes: readonly Scope[] };

export type ClaimNotice =
  /** `isHeld` is false if this node could not reach the arbiter. */
  | { readonly type: 'granted'; readonly request: number; readonly isHeld: boolean }
  /** A statement with NOWAIT would have to wait. */
  | { readonly type: 'refused'; readonly request: number; readonly table: string }
  /** The transaction must ask again for every scope that its next statements need. */
  | { readonly type: 'recalled' };

export interface ClaimHandle {
  step(step: ClaimStep): void;
  /** Idempotent. */
  end(): void;
}

/** The scopes of the write lease. */
export interface Claims {
  /** Undefined if the catalog cannot be read. Never rejects. */
  schema(database: string): Promise<LockSchema | undefined>;
  /** `listener` may be called during a step. */
  open(transaction: LeaseRequest, listener: (notice: ClaimNotice) => void): ClaimHandle;
}

/** The write lease (docs/internals/lease.md). One node at a time holds it. */
export interface Lease {
  /** The value of `multimaster.write_lease` for sessions that do not set it. */
  readonly isDefault: boolean;
  /** False while some proxy is too old for it, or this node is the only member. SERIALIZABLE does not depend on it. */
  readonly isAvailable: boolean;
  /** Undefined while some proxy is too old for it. */
  readonly migrations?: Migrations | undefined;
  /** Undefined while some proxy is too old for it. Otherwise only SERIALIZABLE needs `request`. */
  readonly claims?: Claims | undefined;
  /**
   * Checks a SERIALIZABLE transaction that has written. Returns the term to pass in `CommitRequest.serializable`, or
   * the reason why it must not commit on this node. The transaction began later than `after`, in monotonic
   * milliseconds.
   */
  admit(after: number): LogIndex | PgError;
  /** Calls `wake` when the state of the ticket changes later. */
  request(request: LeaseRequest, wake: () => void): LeaseTicket;
}
