/**
 * Limits how long a new group waits for the previous group's clients to commit again. The limit is this factor times
 * the previous group's duration, from announcement to commit. Only time in which the proxy is idle counts toward the
 * limit. That gives more time to clients that are still running statements, since they keep the proxy busy.
 */
const WAIT_FACTOR = 2;
/** After a group has waited in vain for clients to commit again, up to this many groups are sent without waiting. */
const MAX_BACKOFF_GROUPS = 128;
/**
 * The backoff is reset when the expected clients have arrived in time for this many groups in a row. A streak of two or
 * three would prove nothing, because it also happens by chance when clients commit at random times.
 */
const RESET_STREAK = 8;
/**
 * A group may be sent with one client missing for every this many expected clients. A missing client joins the
 * following group.
 */
const CLIENTS_PER_STRAGGLER = 16;

interface Awaited {
  readonly count: number;
  readonly sentAt: number;
  /** The time at which to check again whether the wait for these clients has timed out. */
  until: number;
  /**
   * The deadlines for the clients' next commits: `at` on the monotonic clock, and `idle` on the clock of the proxy's
   * idle time. Whichever comes first applies. Set when the previous group is committed.
   */
  end?: { readonly at: number; readonly idle: number };
}

/**
 * Makes the next group wait for the clients of the previous group. Clients that write without a pause send their next
 * commit as soon as they are answered. If the next group left without them, the clients would stay split into two
 * alternating groups. Each would wait for the other's decision, and every node would process twice as many groups.
 *
 * The clients may not return, or may block on a row that a waiting transaction has locked. Each unsuccessful wait
 * therefore doubles the number of groups that skip the wait.
 */
export class ReturningClients {
  /** The longest time, in milliseconds, for which a group waits for the previous group's clients. */
  readonly #maxWait: number;
  #awaited: Awaited | undefined;
  #hasWaited = false;
  #backoff = 0;
  #groupsToSkip = 0;
  #streak = 0;

  constructor(maxWait: number) {
    this.#maxWait = maxWait;
  }

  /**
   * Records the decision of the group that was announced at `sentAt`. `count` is the expected size of the next group:
   * this group's transactions plus those that have been prepared since.
   */
  decided(count: number, sentAt: number, now: number): void {
    this.#hasWaited = false;
    this.#awaited = this.#groupsToSkip > 0 ? undefined : { count, sentAt, until: now + this.#maxWait };
    if (this.#groupsToSkip > 0) this.#groupsToSkip -= 1;
  }

  /**
   * Called when the decided group has been committed. Its clients can then start new transactions, so this sets the
   * deadlines for their next commits. `idle` is the proxy's total idle time so far.
   */
  committed(now: number, idle = now): void {
    const awaited = this.#awaited;
    if (awaited === undefined || awaited.end !== undefined) return;
    awaited.end = { at: now + this.#maxWait, idle: idle + WAIT_FACTOR * (now - awaited.sentAt) };
    awaited.until = now;
  }

  /**
   * Returns the time until which the next group should wait for more transactions, or undefined to announce it at once.
   * `ready` is the number of transactions that it has so far.
   */
  waitUntil(ready: number, now: number, idle = now): number | undefined {
    const awaited = this.#awaited;
    if (awaited === undefined) return undefined;
    const { end } = awaited;
    if (end !== undefined && now >= awaited.until) awaited.until = Math.min(end.at, end.idle + (now - idle));
    const haveReturned = ready >= awaited.count - Math.round(awaited.count / CLIENTS_PER_STRAGGLER);
    if (!haveReturned && now < awaited.until) {
      this.#hasWaited = true;
      return awaited.until;
    }
    this.#awaited = undefined;
    if (!this.#hasWaited) return undefined;
    this.#streak = haveReturned ? this.#streak + 1 : 0;
    if (this.#streak >= RESET_STREAK) this.#backoff = 0;
    else if (!haveReturned) this.#groupsToSkip = this.#backoff = Math.min(2 * this.#backoff + 1, MAX_BACKOFF_GROUPS);
    return undefined;
  }
}
