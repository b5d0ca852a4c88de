import { assert } from '../../../runtime/assert.ts';

/** The share of the time in which statements may queue without causing congestion. */
const TOLERATED = 0.1;
/** The milliseconds of queueing beyond that share at which congestion begins, and the most that are remembered. */
const [THRESHOLD, LIMIT] = [400, 500];

/**
 * Detects that statements queue for the handovers of a sequence, by the time in which at least two of them wait. One
 * client therefore never causes congestion, and neither do many statements that wait for the same quick handover.
 */
export class Congestion {
  #waiting = 0;
  #excess = 0;
  #updatedAt = 0;

  get isPresent(): boolean {
    this.#update();
    return this.#excess >= THRESHOLD;
  }

  /** Counts a statement as waiting, until the returned function is called. */
  beginWait(): () => void {
    this.#update();
    this.#waiting += 1;
    return () => {
      this.#update();
      assert(this.#waiting > 0, 'a wait for a sequence has ended twice');
      this.#waiting -= 1;
    };
  }

  #update(): void {
    const now = performance.now();
    const growth = (Number(this.#waiting > 1) - TOLERATED) * (now - this.#updatedAt);
    this.#excess = Math.min(LIMIT, Math.max(0, this.#excess + growth));
    this.#updatedAt = now;
  }
}
