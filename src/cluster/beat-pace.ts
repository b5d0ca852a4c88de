import type { Beat } from './messages.ts';

/** The contents of a heartbeat, without the clock reading. */
export type BeatState = Omit<Beat, 'clock'>;

/** The number of heartbeats that an idle node sends within `heartbeat.timeout`. */
const BEATS_PER_TIMEOUT = 8;

/** A heartbeat is nearly due after this fraction of the longest interval between heartbeats. */
const NEARLY = 0.7;

/** The number of ticks without activity after which a node counts as idle, and ticks less often. */
const QUIET_AFTER = 20;

/**
 * Decides when this node sends a heartbeat: at every `heartbeat.interval` in which its state has changed, and otherwise
 * just often enough to be considered alive. Waking three processes ten times a second would otherwise be the main cost
 * of an idle node.
 */
export class BeatPace {
  readonly #longest: number;
  readonly #interval: number;
  #said: BeatState | undefined;
  #at = -Infinity;
  /** The number of ticks since the last activity. */
  #quiet = 0;

  /** `heartbeat.interval` and `heartbeat.timeout`, in milliseconds. */
  constructor(interval: number, timeout: number) {
    this.#interval = interval;
    this.#longest = Math.max(interval, timeout / BEATS_PER_TIMEOUT);
  }

  /** Counts a tick, and returns the milliseconds until the next tick. */
  next(): number {
    this.#quiet += 1;
    return this.isAsleep ? this.#longest : this.#interval;
  }

  get isAsleep(): boolean {
    return this.#quiet > QUIET_AFTER;
  }

  /** Whether an idle node that another event has woken should send its heartbeat early, to save a wakeup. */
  isNearlyDue(now: number): boolean {
    return this.isAsleep && now - this.#at >= this.#longest * NEARLY;
  }

  /** True if the timer should have sent a heartbeat by now. A long event-loop iteration delays every timer. */
  isOverdue(now: number): boolean {
    return now - this.#at >= this.#longest + this.#interval;
  }

  /** Records activity. The node returns to the short interval, because the activity may need a prompt follow-up. */
  wake(): void {
    this.#quiet = 0;
  }

  /** Returns whether to send a heartbeat at this tick. If so, `state` is recorded as sent. */
  isDue(state: BeatState, now: number): boolean {
    const isLate = now - this.#at >= this.#longest || this.isNearlyDue(now);
    if (!isLate && this.#said !== undefined && isSame(this.#said, state)) return false;
    this.#said = state;
    this.#at = now;
    return true;
  }

  /** Makes the next heartbeat due even if the state is unchanged. */
  forget(): void {
    this.#said = undefined;
  }
}

function isSame(one: BeatState, other: BeatState): boolean {
  return (Object.keys(other) as (keyof BeatState)[]).every((key) => one[key] === other[key]);
}
