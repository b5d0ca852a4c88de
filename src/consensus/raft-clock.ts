/** What a clock drives. */
export interface Ticking {
  tick(): void;
  /** Ticks that would only be counted. */
  readonly uneventfulTicks: number;
}

export interface RaftClockOptions {
  /** Milliseconds of one tick. */
  readonly tick: number;
  /** Told how many milliseconds a timer was late, each time that one fired. */
  readonly late?: (milliseconds: number) => void;
  readonly now?: () => number;
}

/**
 * Gives a voter its ticks without waking up for each: those that would only be counted are counted when something
 * happens, or when the next one that matters is due. What a stalled process has missed is not made up for beyond that,
 * so it reads its messages before it does anything about silence.
 */
export class RaftClock {
  readonly #voter: Ticking;
  readonly #length: number;
  readonly #late: (milliseconds: number) => void;
  readonly #now: () => number;
  #timer: NodeJS.Timeout | undefined;
  /** When the timer fires, and up to when time is counted. */
  #due = Infinity;
  #counted = 0;

  constructor(voter: Ticking, { tick, late = () => undefined, now = () => performance.now() }: RaftClockOptions) {
    this.#voter = voter;
    this.#length = tick;
    this.#late = late;
    this.#now = now;
  }

  start(): void {
    this.#counted = this.#now();
    this.#sleep();
  }

  stop(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#due = Infinity;
  }

  /** To be called before the voter is told anything: the time before it must not count as time after it. */
  catchUp(): void {
    if (this.#timer === undefined) return;
    const passed = this.#passed;
    const uneventful = Math.min(passed, this.#voter.uneventfulTicks);
    this.#count(uneventful);
    if (uneventful < passed) this.#counted = this.#now();
  }

  /** To be called after it was told something: there may be less time than before. */
  adjust(): void {
    if (this.#timer !== undefined && this.#next < this.#due) this.#sleep();
  }

  /** Whole ticks that are not counted yet. */
  get #passed(): number {
    return Math.floor((this.#now() - this.#counted) / this.#length);
  }

  get #next(): number {
    return this.#counted + (this.#voter.uneventfulTicks + 1) * this.#length;
  }

  #count(ticks: number): void {
    for (let tick = 0; tick < ticks; tick++) this.#voter.tick();
    this.#counted += ticks * this.#length;
  }

  #sleep(): void {
    clearTimeout(this.#timer);
    this.#due = this.#next;
    this.#timer = setTimeout(() => this.#wake(), Math.max(1, Math.ceil(this.#due - this.#now())));
  }

  #wake(): void {
    const late = Math.max(0, this.#now() - this.#due);
    this.#late(late);
    const eventful = this.#voter.uneventfulTicks + 1;
    if (late < this.#length && this.#passed >= eventful) this.#count(eventful);
    else this.catchUp();
    // The last tick may have been its end.
    if (this.#timer !== undefined) this.#sleep();
  }
}
