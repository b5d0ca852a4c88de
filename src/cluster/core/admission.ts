import { MAX_ADMISSION_LAG } from './leader-duties.ts';

export interface AdmissionSettings {
  /**
   * Milliseconds for which a coordinator waits for a member's vote. Admitting a node that cannot keep up stalls the
   * other nodes' commits for this long.
   */
  readonly voteTimeout: number;
  readonly resendAfter: number;
}

/** The upper limit, in milliseconds, of the backoff after repeated exclusions for missing votes. */
const MAX_BACKOFF = 600_000;
/** A membership that lasts this many vote timeouts shows that the node can keep up, and resets the backoff. */
const STABLE_AFTER_TIMEOUTS = 20;
/** A lagging node stops asking for admission if it has committed nothing for this many times `resendAfter`. */
const MAX_STALLED_INTERVALS = 4;

/**
 * Decides when a node that is not a member may ask for admission. Every commit waits for every member's vote, so a slow
 * member blocks all writes until it is excluded. Without a backoff, such a node would rejoin at once and block them
 * again. Times are monotonic milliseconds.
 */
export class Admission {
  readonly #settings: AdmissionSettings;
  #askedAt = -Infinity;
  #committedAt = -Infinity;
  #admittedAt = 0;
  #notBefore = -Infinity;
  #failures = 0;

  constructor(settings: AdmissionSettings) {
    this.#settings = settings;
  }

  /** Records that the local server has committed a log entry. */
  committed(now: number): void {
    this.#committedAt = now;
  }

  admitted(now: number): void {
    this.#admittedAt = now;
  }

  /**
   * Records that this node was excluded. `slow` is true if the cause was that it did not vote in time. Only such
   * exclusions delay the next request for admission.
   */
  excluded(now: number, slow: boolean): void {
    if (!slow) return;
    const { voteTimeout } = this.#settings;
    this.#failures = now - this.#admittedAt < STABLE_AFTER_TIMEOUTS * voteTimeout ? this.#failures + 1 : 1;
    // The first exclusion may have had a transient cause, so the backoff begins with the second.
    const backoff = this.#failures === 1 ? 0 : voteTimeout * 2 ** (this.#failures - 2);
    this.#notBefore = now + Math.min(backoff, MAX_BACKOFF);
  }

  /** Allows an immediate request for admission, because the previous request went to the old leader. */
  leaderChanged(): void {
    this.#askedAt = -Infinity;
  }

  /**
   * Returns true if a request for admission is due, and records it as sent. `remaining` is the number of entries that
   * this node has yet to commit. That number must be small and still shrinking: a catch-up that has stalled may need
   * transactions that no donor has.
   */
  tryRequest(now: number, remaining: number): boolean {
    const { resendAfter } = this.#settings;
    if (now < this.#notBefore || now - this.#askedAt < resendAfter || remaining > MAX_ADMISSION_LAG) return false;
    if (remaining > 0 && now - this.#committedAt > MAX_STALLED_INTERVALS * resendAfter) return false;
    this.#askedAt = now;
    return true;
  }

  /** Returns the remaining backoff in milliseconds, or 0 if there is none. */
  backoff(now: number): number {
    return Math.max(0, this.#notBefore - now);
  }
}
