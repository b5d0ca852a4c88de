import type { ClientName } from '../commit/core/types.ts';
import type { LeaseTicket } from '../ports/lease.ts';
import type { Gid, LogIndex, Lsn } from '../runtime/ids.ts';
import type { Analysis } from './analysis.ts';
import type { SessionClaim } from './claim.ts';
import { Confinement } from './commit/fast-path.ts';
import type { InjectedSegment } from './backend/segments.ts';

/** What a session knows of its transaction in progress. Replaced whole at its end, so nothing reaches the next one. */
export class Transaction {
  /** Its name, if it needed one before its end. */
  gid: Gid | undefined;
  /** The client has asked for that name. */
  revealed = false;
  /** How many schema statements it holds. */
  ordinal = 0;
  /** What multimaster.shared_rows() said after the last schema statement. */
  sharedRows: string | undefined;
  /** It may have savepoints. */
  savepoints = false;
  /** It has done something that PREPARE TRANSACTION refuses, and that no catalog shows. */
  mustBeHeld = false;
  /** It has taken an advisory lock both for itself and for the session. */
  mixesLocks = false;
  /** It has created or changed an object that may take advisory locks. */
  definesLocks = false;
  /** The routines that it has defined, and that take an advisory lock for the session and release it. */
  releasing: Set<string> | undefined;
  /** The functions that it has called, and that the server has yet to check for the same. */
  uncheckedCalls: Set<string> | undefined;
  /** It holds LISTEN or UNLISTEN; see session/features/listening.ts. */
  listens = false;
  /** The statement that has fired deferred triggers before the probe. */
  earlyTriggers: InjectedSegment | undefined;
  /** The statement that has carried out the ON COMMIT clauses of temporary tables. */
  onCommit: InjectedSegment | undefined;
  /** Position in the WAL before its first statement. */
  runsSince: Lsn | undefined;
  /** It has run something else than SET, so that it may have written, and may have a snapshot. */
  hasRun = false;
  /** True if it keeps the snapshot that it has taken; undefined while its isolation level is not known. */
  keepsSnapshot: boolean | undefined;
  readonly confinement = new Confinement();
  /** True if the short probe relied on `confinement`. */
  isProbedOnFastPath = false;
  /** A text looked as if it locked something, or there was what locks rows or tables without any text that shows it. */
  mayHaveLocked = false;
  /** A text may have switched the checks of foreign keys off and on again. */
  maySkipChecks = false;
  /** It locks whole tables; see `ConflictVictim.precedence`. */
  stands = false;
  /** Set once it has asked for the whole write lease. */
  lease: LeaseTicket | undefined;
  /** Set once it has asked for scopes of the lease. */
  claim: SessionClaim | undefined;
  /** What finds the scopes of its statements. */
  analysis: Analysis | undefined;
  /** It has the priority of the lease, which a session that does not use the lease lacks even if SERIALIZABLE. */
  isLeased = false;
  /** It has asked for the lease as a SERIALIZABLE transaction. */
  needsOneTerm = false;
  /** Its BEGIN or a SET TRANSACTION says READ ONLY. */
  isReadOnly = false;
  /** What `Lease.admit` said of it. */
  homeTerm: LogIndex | undefined;
  /** Its client has said PREPARE TRANSACTION. */
  parkAs: ClientName | undefined;
  /** The move of sequences to this node that its next statement waits for. */
  fetch: { done: boolean } | undefined;
  /** The sequences whose values another transaction has claimed for it. */
  claimedApart: readonly number[] | undefined;
  /** It has a transaction id only in order to be parked. */
  onlyReads = false;
  /** See sql/renames.ts. */
  renames = false;

  leaveLease(): void {
    this.lease?.end();
    this.claim?.end();
  }
}
