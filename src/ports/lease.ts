import type { PgError } from '../runtime/errors.ts';
import type { LogIndex } from '../runtime/ids.ts';

/** A wait for the lease. It also ends, with `granted`, when this node cannot obtain the lease. */
export interface LeaseWait {
  readonly granted: boolean;
}

/** The right to commit SERIALIZABLE transactions that write. One node at a time has it: the serializable owner. */
export interface Lease {
  /**
   * Checks a SERIALIZABLE transaction that has written. Returns the term to pass in `CommitRequest.serializable`, or
   * the reason why it must not commit on this node. The transaction began later than `after`, in monotonic
   * milliseconds.
   */
  admit(after: number): LogIndex | PgError;
  /**
   * Requests the lease before a SERIALIZABLE transaction begins, and calls `wake` when the wait ends. Returns undefined
   * if there is nothing to wait for.
   */
  request(wake: () => void): LeaseWait | undefined;
}
