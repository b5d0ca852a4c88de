/**
 * The clients of a group are awaited for so many times as long as their group took, from its announcement to its
 * commit. Only the proxy's idle time counts: clients with many statements need longer, and keep it busy meanwhile.
 */
const WAIT = 2;
/** Groups that go without waiting after waits in vain, at the most. */
const LONGEST_REST = 128;
/**
 * Waits that pay in a row, after which those in vain are forgotten. Clients that come by chance bring about two or
 * three.
 */
const STREAK = 8;
/** Of so many that are awaited, one need not come. It then loses a whole turn, as it goes with the group after. */
const STRAGGLER = 16;

interface Awaited {
  readonly count: number;
  readonly sentAt: number;
  /** The earliest time at which the wait can be over. */
  until: number;
  /** Set when the group is committed. The wait is over at this time, or at this total idle time. */
  end?: { readonly at: number; readonly idle: number };
}

/**
 * Clients that write without a pause come back as soon as they are answered. If the next group went without them, they
 * would take turns with it for good: each half would wait for the other's decision, and every node would do twice as
 * many. So the next group waits for them.
 *
 * Nobody can know whether they come, or whether they then wait for a row of those that wait for them. So each wait in
 * vain doubles the number of groups that go without one.
 */
export class ReturningClients {
  /** Milliseconds. */
  readonly #longest: number;
  #awaited: Awaited | undefined;
  #hasWaited = false;
  #rest = 0;
  #resting = 0;
  #streak = 0;

  constructor(longest: number) {
    this.#longest = longest;
  }

  /** What was sent at `sentAt` is decided. `count`: its transactions, and those that have been prepared since. */
  decided(count: number, sentAt: number, now: number): void {
    this.#hasWaited = false;
    this.#awaited = this.#resting > 0 ? undefined : { count, sentAt, until: now + this.#longest };
    if (this.#resting > 0) this.#resting -= 1;
  }

  /** Its clients are answered. `idle` is the total time in which the proxy has had no work. */
  committed(now: number, idle = now): void {
    const awaited = this.#awaited;
    if (awaited === undefined || awaited.end !== undefined) return;
    awaited.end = { at: now + this.#longest, idle: idle + WAIT * (now - awaited.sentAt) };
    awaited.until = now;
  }

  /** Until when so many transactions that are ready wait for more; undefined: they go now. */
  waitUntil(ready: number, now: number, idle = now): number | undefined {
    const awaited = this.#awaited;
    if (awaited === undefined) return undefined;
    const { end } = awaited;
    if (end !== undefined && now >= awaited.until) awaited.until = Math.min(end.at, end.idle + (now - idle));
    const haveCome = ready >= awaited.count - Math.round(awaited.count / STRAGGLER);
    if (!haveCome && now < awaited.until) {
      this.#hasWaited = true;
      return awaited.until;
    }
    this.#awaited = undefined;
    if (!this.#hasWaited) return undefined;
    this.#streak = haveCome ? this.#streak + 1 : 0;
    if (this.#streak >= STREAK) this.#rest = 0;
    else if (!haveCome) this.#resting = this.#rest = Math.min(2 * this.#rest + 1, LONGEST_REST);
    return undefined;
  }
}
