import type { Beat } from './messages.ts';

/** What a beat says apart from the time. */
export type BeatState = Omit<Beat, 'clock'>;

/** Of the time after which a silent node is given up, how often one that has nothing to say is heard at least. */
const BEATS_PER_TIMEOUT = 8;

/** Of the longest time between two beats. */
const NEARLY = 0.7;

/** Intervals without an event after which a node sleeps for longer. */
const QUIET_AFTER = 20;

/**
 * When this node tells its peers how it is: at each `heartbeat.interval` at which something is new, and otherwise only
 * as often as it takes to be known as alive. Waking three processes ten times a second is most of what an idle node
 * would cost.
 */
export class BeatPace {
  readonly #longest: number;
  readonly #interval: number;
  #said: BeatState | undefined;
  #at = -Infinity;
  /** Intervals since something happened. */
  #quiet = 0;

  /** `heartbeat.interval` and `heartbeat.timeout`, in milliseconds. */
  constructor(interval: number, timeout: number) {
    this.#interval = interval;
    this.#longest = Math.max(interval, timeout / BEATS_PER_TIMEOUT);
  }

  /** Milliseconds to the next look at what is due. */
  next(): number {
    this.#quiet += 1;
    return this.isAsleep ? this.#longest : this.#interval;
  }

  get isAsleep(): boolean {
    return this.#quiet > QUIET_AFTER;
  }

  /** Whether the next look of a node that sleeps is better taken now that it is awake for something else. */
  isNearlyDue(now: number): boolean {
    return this.isAsleep && now - this.#at >= this.#longest * NEARLY;
  }

  /** True if the timer should have sent a beat by now. A long turn of the event loop delays every timer. */
  isOverdue(now: number): boolean {
    return now - this.#at >= this.#longest + this.#interval;
  }

  /** Something has happened, which may have to be followed up soon. */
  wake(): void {
    this.#quiet = 0;
  }

  /** To be asked at each interval; what it says yes to counts as said. */
  isDue(state: BeatState, now: number): boolean {
    const isLate = now - this.#at >= this.#longest || this.isNearlyDue(now);
    if (!isLate && this.#said !== undefined && isSame(this.#said, state)) return false;
    this.#said = state;
    this.#at = now;
    return true;
  }

  /** The next beat is due whatever it says. */
  forget(): void {
    this.#said = undefined;
  }
}

function isSame(one: BeatState, other: BeatState): boolean {
  return (Object.keys(other) as (keyof BeatState)[]).every((key) => one[key] === other[key]);
}
