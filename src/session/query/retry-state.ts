import type { Turn, TurnEnd } from '../../commit/turns.ts';
import type { Commits } from '../../ports/commits.ts';
import type { Gid } from '../../runtime/ids.ts';

/** The state that a session keeps between the attempts of a transaction, whether the proxy or the client retries it. */
export class RetryState {
  #firstLost: Gid | undefined;
  #place: Turn | undefined;
  #runsAhead = false;

  /** The first transaction that lost a conflict since the session's last commit. Later ones inherit its priority. */
  get firstLost(): Gid | undefined {
    return this.#firstLost;
  }

  /** True if the statement in progress can be run again after a conflict, and so needs no write lease. */
  get runsAhead(): boolean {
    return this.#runsAhead;
  }

  runAhead(): void {
    this.#runsAhead = true;
  }

  requireLease(): void {
    this.#runsAhead = false;
  }

  lost(gid: Gid): void {
    this.#firstLost ??= gid;
    this.leaveQueue('lost');
  }

  committed(): void {
    this.#firstLost = undefined;
    this.leaveQueue('committed');
  }

  /** Returns a new slot in the node's retry queue, unless the session has one or has lost no conflict recently. */
  joinQueue(commits: Commits, wake: () => void): Turn | undefined {
    if (this.#firstLost === undefined || this.#place !== undefined) return undefined;
    this.#place = commits.turn(this.#firstLost, wake);
    if (this.#place === undefined) this.#firstLost = undefined;
    return this.#place;
  }

  leaveQueue(how: TurnEnd = 'other'): void {
    this.#place?.end(how);
    this.#place = undefined;
  }
}
