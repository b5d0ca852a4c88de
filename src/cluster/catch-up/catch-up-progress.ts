/** The progress of a catch-up, as shown in the status, the log and the metrics. */
export interface Progress {
  /** The number of log entries that this node has yet to commit. */
  readonly remaining: number;
  /** The number of log entries committed since the catch-up began. */
  readonly done: number;
  /** Bytes of changes read from donors since the catch-up began. */
  readonly bytes: number;
  readonly entriesPerSecond: number;
  /** The remaining time, estimated from the rate at which the lag shrinks. Null unless the lag is shrinking. */
  readonly secondsLeft: number | null;
}

interface Sample {
  readonly at: number;
  readonly committed: number;
  readonly remaining: number;
}

export interface Position {
  /** Monotonic milliseconds. */
  readonly now: number;
  readonly isMember: boolean;
  /** The index of the last decided log entry. */
  readonly decided: number;
  /** The index of the last log entry that is committed on this node. */
  readonly committed: number;
  /** Bytes read from donors since the program started. */
  readonly bytes: number;
}

/** Milliseconds over which rates are averaged. */
const WINDOW = 10_000;

/** Measures the progress of a returning node until it is a member again. */
export class CatchUpProgress {
  #begun: Position | undefined;
  #samples: Sample[] = [];
  #latest: Position | undefined;

  /**
   * Records a sample; call it at regular intervals. Returns true if the catch-up has ended since the previous sample.
   */
  sample(position: Position): boolean {
    this.#latest = position;
    const { now, isMember, decided, committed } = position;
    const wasActive = this.#begun !== undefined;
    if (isMember || committed >= decided) {
      this.#begun = undefined;
      this.#samples = [];
      return wasActive;
    }
    this.#begun ??= position;
    this.#samples = this.#samples.filter(({ at }) => at >= now - WINDOW);
    this.#samples.push({ at: now, committed, remaining: decided - committed });
    return false;
  }

  /** Undefined when no catch-up is in progress. */
  get progress(): Progress | undefined {
    const [begun, latest] = [this.#begun, this.#latest];
    const [first, last] = [this.#samples.at(0), this.#samples.at(-1)];
    if (begun === undefined || latest === undefined || first === undefined || last === undefined) return undefined;
    const seconds = (last.at - first.at) / 1000;
    const shrinking = seconds === 0 ? 0 : (first.remaining - last.remaining) / seconds;
    return {
      remaining: last.remaining,
      done: latest.committed - begun.committed,
      bytes: latest.bytes - begun.bytes,
      entriesPerSecond: seconds === 0 ? 0 : (last.committed - first.committed) / seconds,
      secondsLeft: shrinking > 0 ? last.remaining / shrinking : null,
    };
  }
}
