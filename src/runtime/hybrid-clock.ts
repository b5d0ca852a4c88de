/** The clock's units per millisecond. Readings stay exact integers (below 2^53) until the year 2248. */
export const STEPS = 1024;

/**
 * A hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014). It never goes backward, and is never
 * behind a reading received from another node. If this node learns of transaction A and then prepares B, B gets a later
 * reading than A, however wrong the wall clocks are.
 *
 * In the paper, a clock that receives a reading from the future stands still until its wall clock catches up. If one
 * node's wall clock were hours ahead, the other nodes' clocks would advance only with its messages. Its transactions
 * would look younger than theirs, and lose most conflicts.
 *
 * This clock therefore keeps running from the highest known reading, at the rate of the monotonic clock. All nodes
 * follow the clock that is furthest ahead, to within the network delay.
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
    // The `+ 1` keeps readings unique. It must not go into the offset `#ahead`, or the nodes would keep pushing each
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
   * Returns the monotonic time in units of 1/STEPS millisecond. It is not rounded, because rounding errors would
   * accumulate between nodes that exchange readings often.
   */
  #elapsed(): number {
    return this.#monotonic() * STEPS;
  }
}
