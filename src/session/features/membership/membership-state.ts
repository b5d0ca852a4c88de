import { isEpochEnded } from '../../../commit/core/reports.ts';
import type { PgError } from '../../../runtime/errors.ts';

/** What a session remembers about its node's membership. Only the files of this folder assign the fields. */
export class MembershipState {
  /** Whether the node refused writes when the current statement arrived. */
  isOutside = false;
  /** Whether the client has been warned that this node is not a member of the cluster. */
  isWarned = false;
  /** Whether the node accepted writes when the current request arrived. */
  beganAsMember = false;
  /** Whether the current attempt has failed because the node was outside the cluster. */
  wasExcluded = false;
  /** True once the session has tried to commit a write. */
  hasWritten = false;

  requestArrived({ isMember }: { readonly isMember: boolean }): void {
    this.beganAsMember = isMember;
  }

  beginAttempt(): void {
    this.wasExcluded = false;
  }

  willCommitWrite(): void {
    this.hasWritten = true;
  }

  /** The node can be a member again by the time that the session learns of the error. */
  commitFailed(error: PgError): void {
    this.wasExcluded ||= isEpochEnded(error);
  }
}
