import type { NodeStatus, StatusAnswer } from './status.ts';

export interface Sample {
  readonly totals: StatusAnswer['totals'];
  readonly nodes: readonly Pick<NodeStatus, 'id' | 'lag'>[];
}

/** The interval between two samples, in milliseconds. */
export const SAMPLE_EVERY = 3000;
/** How long samples are kept, in milliseconds. The status page plots the same span. */
export const HISTORY_SPAN = 300_000;

/** Keeps recent samples, so that the status page can draw its plots as soon as it is opened. */
export class History {
  #samples: (Sample & { readonly at: number })[] = [];

  add(sample: Sample, now: number): void {
    this.#samples = [...this.#samples.filter(({ at }) => now - at < HISTORY_SPAN), { ...sample, at: now }];
  }

  /** Returns the samples with their ages, oldest first. */
  list(now: number): (Sample & { readonly ageMs: number })[] {
    return this.#samples.map(({ at, ...sample }) => ({ ...sample, ageMs: Math.round(now - at) }));
  }
}
