/** Counter steps within one millisecond; readings stay exact integers (below 2^53) until the year 2248. */
export const STEPS = 1024;

/**
 * A hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014). It never goes backward, and is never
 * behind a reading received from another node. A transaction that is prepared after this node has learned of another
 * transaction therefore gets the later reading, however wrong the wall clocks are.
 *
 * This clock differs from the paper in one respect: it advances from the highest known reading at the rate of the
 * monotonic clock, instead of standing still until the wall clock catches up. With the paper's rule, if one node's wall
 * clock were hours ahead, the other nodes' readings would trail that node's by the age of its last message. The older
 * reading wins a conflict, so that node would lose most conflicts. Here all nodes follow the clock that is furthest
 * ahead, to within the network delay.
 */
export class HybridClock {
  readonly #wall: () => number;
  readonly #monotonic: () => number;
  #last = 0;
  /** The offset from the monotonic clock: the highest known reading, minus the monotonic time at which it was seen. */
  #ahead = -Infinity;

  /** Both clock functions return milliseconds. */
  constructor(wall: () => number, monotonic: () => number) {
    this.#wall = wall;
    this.#monotonic = monotonic;
  }

  /** Returns a reading that is greater than every reading returned or received so far. */
  next(): number {
    const elapsed = this.#elapsed();
    this.#ahead = Math.max(this.#ahead, Math.floor(this.#wall()) * STEPS - elapsed);
    // The increment that keeps readings unique is not added to `#ahead`. Otherwise the nodes would keep pushing each
    // other's clocks forward.
    this.#last = Math.max(this.#last + 1, Math.floor(elapsed + this.#ahead));
    return this.#last;
  }

  get last(): number {
    return this.#last;
  }

  receive(reading: number): void {
    this.#last = Math.max(this.#last, reading);
    this.#ahead = Math.max(this.#ahead, reading - this.#elapsed());
  }

  /**
   * Returns the monotonic time in steps. It is not rounded to milliseconds, because rounding errors would accumulate
   * between nodes that exchange readings often.
   */
  #elapsed(): number {
    return this.#monotonic() * STEPS;
  }
}
