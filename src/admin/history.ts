import type { NodeStatus, StatusAnswer } from './status.ts';

export interface Sample {
  readonly totals: StatusAnswer['totals'];
  readonly nodes: readonly Pick<NodeStatus, 'id' | 'lag'>[];
}

/** Milliseconds. The page plots the same span. */
export const SAMPLE_EVERY = 3000;
export const HISTORY_SPAN = 300_000;

/** What the status page has to plot when it opens. */
export class History {
  #samples: (Sample & { readonly at: number })[] = [];

  add(sample: Sample, now: number): void {
    this.#samples = [...this.#samples.filter(({ at }) => now - at < HISTORY_SPAN), { ...sample, at: now }];
  }

  /** The oldest comes first. */
  list(now: number): (Sample & { readonly ageMs: number })[] {
    return this.#samples.map(({ at, ...sample }) => ({ ...sample, ageMs: Math.round(now - at) }));
  }
}
