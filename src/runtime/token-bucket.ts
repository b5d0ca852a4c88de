/** A rate limiter that allows a burst of `size` events, and then `perSecond` events per second. */
export class TokenBucket {
  readonly #size: number;
  readonly #perSecond: number;
  #tokens: number;
  #at = 0;

  constructor(size: number, perSecond: number) {
    this.#size = this.#tokens = size;
    this.#perSecond = perSecond;
  }

  /**
   * Returns whether an event is allowed at the time `now`, in milliseconds. A refused event also empties the bucket, so
   * all events are refused for as long as the rate stays too high.
   */
  take(now: number): boolean {
    const tokens = Math.min(this.#size, this.#tokens + ((now - this.#at) * this.#perSecond) / 1000);
    this.#at = now;
    this.#tokens = Math.max(0, tokens - 1);
    return tokens >= 1;
  }
}
