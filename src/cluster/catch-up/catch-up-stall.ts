import type { Holder } from '../../commit/core/participant.ts';

/** What the oldest missing log entry waits for. */
export type StallCause =
  | { readonly type: 'donor'; readonly problem: string | undefined }
  | { readonly type: 'lock'; readonly holder: Holder; readonly table: string | undefined }
  | { readonly type: 'replay' }
  | { readonly type: 'unknown' };

export interface Stall {
  /** The first log entry that this node has not committed. */
  readonly index: number;
  readonly ageMs: number;
  readonly cause: StallCause;
}

/** The milliseconds without progress from which a catch-up is stalled. */
const STALLED_AFTER = 20_000;

/** Measures how long a catch-up has made no progress. Times are monotonic milliseconds. */
export class StallTimer {
  #committed: number | undefined;
  #since: number | undefined;

  /** Records work on the oldest missing entry, so that a large transaction does not count as a stall. */
  progressed(): void {
    this.#since = undefined;
  }

  /** Takes a periodic sample, and returns the duration of the stall, if there is one. */
  sample(now: number, committed: number, isBehind: boolean): number | undefined {
    if (!isBehind || committed !== this.#committed) this.#since = undefined;
    this.#committed = committed;
    this.#since ??= now;
    return now - this.#since >= STALLED_AFTER ? now - this.#since : undefined;
  }
}
