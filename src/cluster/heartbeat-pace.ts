import type { Heartbeat } from './messages.ts';

/** The contents of a heartbeat, without the clock reading. */
export type HeartbeatState = Omit<Heartbeat, 'clock'>;

/** The number of heartbeats that an idle node sends within `heartbeat.timeout`. */
const BEATS_PER_TIMEOUT = 8;

/** A heartbeat is nearly due after this fraction of the longest interval between heartbeats. */
const NEARLY_DUE_FRACTION = 0.7;

/** The number of ticks without activity after which a node counts as idle, and ticks less often. */
const IDLE_AFTER_TICKS = 20;

/**
 * Decides when this node sends a heartbeat: at every `heartbeat.interval` in which its state has changed, and otherwise
 * just often enough to be considered alive. Waking three processes ten times a second would otherwise be the main cost
 * of an idle node.
 */
export class HeartbeatPace {
  readonly #maxInterval: number;
  readonly #interval: number;
  #lastSent: HeartbeatState | undefined;
  #lastSentAt = -Infinity;
  /** The number of ticks since the last activity. */
  #idleTicks = 0;

  /** `heartbeat.interval` and `heartbeat.timeout`, in milliseconds. */
  constructor(interval: number, timeout: number) {
    this.#interval = interval;
    this.#maxInterval = Math.max(interval, timeout / BEATS_PER_TIMEOUT);
  }

  /** Counts a tick, and returns the milliseconds until the next tick. */
  next(): number {
    this.#idleTicks += 1;
    return this.isIdle ? this.#maxInterval : this.#interval;
  }

  get isIdle(): boolean {
    return this.#idleTicks > IDLE_AFTER_TICKS;
  }

  /** Whether an idle node that another event has woken should send its heartbeat early, to save a wakeup. */
  isNearlyDue(now: number): boolean {
    return this.isIdle && now - this.#lastSentAt >= this.#maxInterval * NEARLY_DUE_FRACTION;
  }

  /** True if the timer should have sent a heartbeat by now. A long event-loop iteration delays every timer. */
  isOverdue(now: number): boolean {
    return now - this.#lastSentAt >= this.#maxInterval + this.#interval;
  }

  /** Records activity. The node returns to the short interval, because the activity may need a prompt follow-up. */
  wake(): void {
    this.#idleTicks = 0;
  }

  /** Returns whether to send a heartbeat at this tick. If so, `state` is recorded as sent. */
  isDue(state: HeartbeatState, now: number): boolean {
    const isLate = now - this.#lastSentAt >= this.#maxInterval || this.isNearlyDue(now);
    if (!isLate && this.#lastSent !== undefined && isSame(this.#lastSent, state)) return false;
    this.#lastSent = state;
    this.#lastSentAt = now;
    return true;
  }

  /** Makes the next heartbeat due even if the state is unchanged. */
  forceNext(): void {
    this.#lastSent = undefined;
  }
}

function isSame(one: HeartbeatState, other: HeartbeatState): boolean {
  return (Object.keys(other) as (keyof HeartbeatState)[]).every((key) => one[key] === other[key]);
}
