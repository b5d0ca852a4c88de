/** A voter that receives its ticks from a RaftClock. */
export interface Ticking {
  tick(): void;
  /** The number of upcoming ticks in which no timeout expires and no heartbeat is due. They can be delivered late. */
  readonly uneventfulTicks: number;
}

export interface RaftClockOptions {
  /** The length of one tick in milliseconds. */
  readonly tick: number;
  /** Called whenever the timer fires, with the number of milliseconds by which it was late. */
  readonly late?: (milliseconds: number) => void;
  readonly now?: () => number;
}

/**
 * Delivers ticks to a voter without waking up for each tick. Ticks in which no timeout expires are delivered in a
 * batch, before the next event or when a timeout is due.
 *
 * After a stall of the process, the missed ticks are delivered only until just before the next timeout, and the rest
 * are dropped. The voter therefore reads its pending messages before it concludes that a peer has timed out.
 */
export class RaftClock {
  readonly #voter: Ticking;
  readonly #length: number;
  readonly #late: (milliseconds: number) => void;
  readonly #now: () => number;
  #timer: NodeJS.Timeout | undefined;
  /** The time at which the timer fires. */
  #due = Infinity;
  /** The time up to which ticks have been delivered. */
  #counted = 0;

  constructor(voter: Ticking, { tick, late = () => undefined, now = () => performance.now() }: RaftClockOptions) {
    this.#voter = voter;
    this.#length = tick;
    this.#late = late;
    this.#now = now;
  }

  start(): void {
    this.#counted = this.#now();
    this.#sleep();
  }

  stop(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#due = Infinity;
  }

  /**
   * Delivers the elapsed ticks. Call this before each event: the event may restart a timeout, and ticks from before the
   * event must not count toward the new timeout.
   */
  catchUp(): void {
    if (this.#timer === undefined) return;
    const passed = this.#passed;
    const uneventful = Math.min(passed, this.#voter.uneventfulTicks);
    this.#count(uneventful);
    if (uneventful < passed) this.#counted = this.#now();
  }

  /** Reschedules the timer if the next timeout has moved closer. Call this after each event. */
  adjust(): void {
    if (this.#timer !== undefined && this.#next < this.#due) this.#sleep();
  }

  /** The number of whole ticks that have elapsed but are not delivered yet. */
  get #passed(): number {
    return Math.floor((this.#now() - this.#counted) / this.#length);
  }

  get #next(): number {
    return this.#counted + (this.#voter.uneventfulTicks + 1) * this.#length;
  }

  #count(ticks: number): void {
    for (let tick = 0; tick < ticks; tick++) this.#voter.tick();
    this.#counted += ticks * this.#length;
  }

  #sleep(): void {
    clearTimeout(this.#timer);
    this.#due = this.#next;
    this.#timer = setTimeout(() => this.#wake(), Math.max(1, Math.ceil(this.#due - this.#now())));
  }

  #wake(): void {
    const late = Math.max(0, this.#now() - this.#due);
    this.#late(late);
    const eventful = this.#voter.uneventfulTicks + 1;
    if (late < this.#length && this.#passed >= eventful) this.#count(eventful);
    else this.catchUp();
    // A tick may have stopped the voter, and this clock with it.
    if (this.#timer !== undefined) this.#sleep();
  }
}
