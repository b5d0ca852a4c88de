import type { RetrySlot, RetryResult } from '../../commit/retry-queue.ts';
import type { Commits } from '../../ports/commits.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { StatementSource } from '../../sql/scopes/analyzer.ts';

/** The state that a session keeps between the attempts of a transaction, whether the proxy or the client retries it. */
export class RetryState {
  /** The statement that the current attempt runs without the write lease. */
  optimisticStatement: StatementSource | undefined;
  #firstLost: Gid | undefined;
  #slot: RetrySlot | undefined;
  #isOptimistic = false;

  /** The first transaction that lost a conflict since the session's last commit. Later ones inherit its priority. */
  get firstLost(): Gid | undefined {
    return this.#firstLost;
  }

  /** True if the statement in progress can be run again after a conflict, so `routeLease` may skip the write lease. */
  get isOptimistic(): boolean {
    return this.#isOptimistic;
  }

  runOptimistically(): void {
    this.#isOptimistic = true;
  }

  requireLease(): void {
    this.optimisticStatement = undefined;
    this.#isOptimistic = false;
  }

  lost(gid: Gid): void {
    this.#firstLost ??= gid;
    this.leaveQueue('lost');
  }

  committed(): void {
    this.#firstLost = undefined;
    this.leaveQueue('committed');
  }

  /**
   * Joins the queue that limits how many of this node's sessions retry at once. Returns undefined if the session is
   * already in the queue, or has not lost a conflict recently.
   */
  joinQueue(commits: Commits, wake: () => void): RetrySlot | undefined {
    if (this.#firstLost === undefined || this.#slot !== undefined) return undefined;
    this.#slot = commits.enterRetryQueue(this.#firstLost, wake);
    if (this.#slot === undefined) this.#firstLost = undefined;
    return this.#slot;
  }

  leaveQueue(how: RetryResult = 'other'): void {
    this.#slot?.end(how);
    this.#slot = undefined;
  }
}
