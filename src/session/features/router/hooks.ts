import type { PgError } from '../../../runtime/errors.ts';
import type { Gid } from '../../../runtime/ids.ts';

type Steps<Result = void> = Generator<void, Result, void>;

/** What the other parts of a session call if its client is a router. routed-session.ts implements it. */
export interface RouterHooks {
  /** Called in place of sending ReadyForQuery. Returns true if it will be sent later, with the session's state. */
  defersReady(): boolean;
  /** Declares that the next commit ends the request, and that `tail` is the rest of the reply if it succeeds. */
  willReply(tail: readonly Buffer[]): void;
  /** Called when the backend reports an advisory lock, which it does before any reply that the lock protects. */
  tookLock(isOfSession: boolean): void;
  /** Called before a transaction that wrote nothing commits. */
  willCommitRead(): void;
  /** Called before the coordinator gets a transaction. */
  beforeCommit(gid: Gid, isUnprepared: boolean): Steps;
  /** Called when PREPARE TRANSACTION has been sent. Returns an error if the transaction must be rolled back. */
  confirmCommit(gid: Gid): Steps<PgError | undefined>;
  /** Waits until the router knows that the current request must not run twice. */
  announceEffect(): Steps;
}
