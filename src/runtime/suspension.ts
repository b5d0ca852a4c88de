/** Milliseconds by which the wall clock may gain on the monotonic clock between two checks. */
export const CLOCK_TOLERANCE = 50;

/** The wall clock's lead over the monotonic clock. */
export const clockOffset = (): number => Date.now() - performance.now();

/**
 * Notices that the machine was suspended, as a virtual machine is for a migration or a snapshot. The monotonic clock
 * may stop meanwhile, but the wall clock is set forward. Any other step of the wall clock counts too.
 */
export class SuspensionWatch {
  readonly #onResumed: () => void;
  #offset = clockOffset();

  constructor(onResumed: () => void) {
    this.#onResumed = onResumed;
  }

  check(): void {
    const before = this.#offset;
    this.#offset = clockOffset();
    if (this.#offset - before > CLOCK_TOLERANCE) this.#onResumed();
  }
}
