import type { Heartbeat } from './messages.ts';

/** The contents of a heartbeat, without the clock readings and measurements. */
export type HeartbeatState = Omit<Heartbeat, 'clock' | 'wall' | 'health' | 'proof'>;

/** The number of heartbeats that an idle node sends within `heartbeat.timeout`. */
const BEATS_PER_TIMEOUT = 8;

/** An idle node sends its heartbeat early if another event wakes the process after this fraction of the interval. */
const NEARLY_DUE_FRACTION = 0.7;

/** The number of ticks without activity after which a node counts as idle, and ticks less often. */
const IDLE_AFTER_TICKS = 20;

/**
 * Decides when this node sends a heartbeat. While the node's state changes, it sends one every `heartbeat.interval`.
 * Otherwise it sends just enough to be considered alive, because waking three processes ten times a second would be the
 * main cost of an idle node.
 */
export class HeartbeatPace {
  #maxInterval = 0;
  #interval = 0;
  #lastSent: HeartbeatState | undefined;
  #lastSentAt = -Infinity;
  /** The number of ticks since the last activity. */
  #idleTicks = 0;

  /** `heartbeat.interval` and `heartbeat.timeout`, in milliseconds. */
  constructor(interval: number, timeout: number) {
    this.retime(interval, timeout);
  }

  retime(interval: number, timeout: number): void {
    this.#interval = interval;
    this.#maxInterval = Math.max(interval, timeout / BEATS_PER_TIMEOUT);
  }

  get interval(): number {
    return this.#interval;
  }

  /** Counts a tick, and returns the milliseconds until the next tick. */
  next(): number {
    this.#idleTicks += 1;
    return this.isIdle ? this.#maxInterval : this.#interval;
  }

  get isIdle(): boolean {
    return this.#idleTicks > IDLE_AFTER_TICKS;
  }

  /**
   * Whether this node is idle and its next heartbeat is due soon. If another event has woken the process, it can send
   * the heartbeat early and save a timer wakeup.
   */
  isNearlyDue(now: number): boolean {
    return this.isIdle && now - this.#lastSentAt >= this.#maxInterval * NEARLY_DUE_FRACTION;
  }

  /** True if the timer should have sent a heartbeat by now. A long event-loop iteration delays every timer. */
  isOverdue(now: number): boolean {
    return now - this.#lastSentAt >= this.#maxInterval + this.#interval;
  }

  /**
   * Ends the idle state, so that the node ticks every `heartbeat.interval` again and follows up on activity promptly.
   */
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
