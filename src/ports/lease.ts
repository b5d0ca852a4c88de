import type { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { Migrations } from './migrations.ts';

export interface LeaseRequest {
  readonly gid: Gid;
  readonly database: string;
  /** The process ID of the transaction's backend. */
  readonly backend: number;
}

/**
 * `granted` is also the state of a transaction whose node cannot obtain the lease. `revoked`: the lease has moved on
 * while the transaction was open.
 */
export type TicketState = 'waiting' | 'granted' | 'revoked';

/** One transaction's claim to the write lease. */
export interface LeaseTicket {
  readonly state: TicketState;
  /** Makes a revoked ticket wait again. */
  renew(): void;
  /** The waiting statement has a short timeout. */
  hurry(): void;
  /** Idempotent. */
  end(): void;
}

/** The write lease (docs/internals/lease.md). One node at a time holds it. */
export interface Lease {
  /** The value of `multimaster.write_lease` for sessions that do not set it. */
  readonly isDefault: boolean;
  /** False while some proxy is too old for it, or this node is the only member. SERIALIZABLE does not depend on it. */
  readonly isAvailable: boolean;
  /** Undefined while some proxy is too old for it. */
  readonly migrations?: Migrations | undefined;
  /**
   * Checks a SERIALIZABLE transaction that has written. Returns the term to pass in `CommitRequest.serializable`, or
   * the reason why it must not commit on this node. The transaction began later than `after`, in monotonic
   * milliseconds.
   */
  admit(after: number): LogIndex | PgError;
  /** Calls `wake` when the state of the ticket changes later. */
  request(request: LeaseRequest, wake: () => void): LeaseTicket;
}
