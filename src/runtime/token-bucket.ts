/** Allows a burst of `size` events, and then `perSecond` of them. */
export class TokenBucket {
  readonly #size: number;
  readonly #perSecond: number;
  #tokens: number;
  #at = 0;

  constructor(size: number, perSecond: number) {
    this.#size = this.#tokens = size;
    this.#perSecond = perSecond;
  }

  /** A refused event also empties the bucket, so that a high rate is refused entirely. `now` is in milliseconds. */
  take(now: number): boolean {
    const tokens = Math.min(this.#size, this.#tokens + ((now - this.#at) * this.#perSecond) / 1000);
    this.#at = now;
    this.#tokens = Math.max(0, tokens - 1);
    return tokens >= 1;
  }
}
