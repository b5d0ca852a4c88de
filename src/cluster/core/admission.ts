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
/** The milliseconds within which a node must commit new entries. After its admission, commits wait about that long. */
const MAX_LAG = 200;
/** The milliseconds after a fetch for which the donor certainly still has its history open, and answers at once. */
const DONOR_READY_FOR = 2000;
/** The milliseconds for which a node must fail to gain on the others before its status says so. */
const TOO_SLOW_AFTER = 5000;

/** The time that this node takes to commit the log up to `index`, which was the end of the log at `begunAt`. */
interface Round {
  readonly index: number;
  readonly begunAt: number;
}

/**
 * Decides when a node that is not a member may ask for admission. Every commit waits for every member's vote, so a slow
 * member blocks all writes until it is excluded. Without a backoff, such a node would rejoin at once and block them
 * again. Times are monotonic milliseconds.
 */
export class Admission {
  readonly #settings: AdmissionSettings;
  #askedAt = -Infinity;
  #fetchedAt = -Infinity;
  #round: Round | undefined;
  /** The length of the last finished round. */
  #lag = Infinity;
  /** The last round that was clearly shorter than all before it. */
  #best = { lag: Infinity, endedAt: 0 };
  #isTooSlow = false;
  #admittedAt = 0;
  #notBefore = -Infinity;
  #failures = 0;

  constructor(settings: AdmissionSettings) {
    this.#settings = settings;
  }

  /** Whether the node commits the others' transactions, but not fast enough to catch up. */
  get isTooSlow(): boolean {
    return this.#isTooSlow;
  }

  /** Records that a transaction from a donor has been replayed. */
  fetched(now: number): void {
    this.#fetchedAt = now;
  }

  /** A donor's first answer can take seconds, because it decodes its history from the beginning. */
  hasReadyDonor(now: number): boolean {
    return now - this.#fetchedAt < DONOR_READY_FOR;
  }

  beginCatchUp(): void {
    this.#round = undefined;
    this.#fetchedAt = -Infinity;
    this.#lag = Infinity;
    this.#best = { lag: Infinity, endedAt: 0 };
    this.#isTooSlow = false;
  }

  /** Measures the lag. Called after each commit and at each tick of a catch-up, with the last index of the log. */
  progressed(now: number, committed: number, last: number): void {
    const round = this.#round;
    if (round !== undefined) {
      if (committed < round.index) return;
      this.#lag = now - round.begunAt;
      if (this.#lag < 0.9 * this.#best.lag) this.#best = { lag: this.#lag, endedAt: now };
      this.#isTooSlow = committed < last && this.#lag > MAX_LAG && now - this.#best.endedAt > TOO_SLOW_AFTER;
    }
    this.#round = committed < last ? { index: last, begunAt: now } : undefined;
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
   * this node has yet to commit. Unless it is 0, the node must have shown that it fetches and commits entries quickly.
   */
  tryRequest(now: number, remaining: number): boolean {
    const { resendAfter } = this.#settings;
    if (now < this.#notBefore || now - this.#askedAt < resendAfter || remaining > MAX_ADMISSION_LAG) return false;
    const lag = Math.max(this.#lag, now - (this.#round?.begunAt ?? now));
    if (remaining > 0 && (lag > MAX_LAG || !this.hasReadyDonor(now))) return false;
    this.#askedAt = now;
    return true;
  }

  /** Returns the remaining backoff in milliseconds, or 0 if there is none. */
  backoff(now: number): number {
    return Math.max(0, this.#notBefore - now);
  }
}
