const KEPT = 3;

/** Returns the median, or the lower of the two middle values. */
export const lowerMedian = (values: readonly number[]): number | undefined =>
  values.toSorted((a, b) => a - b).at((values.length - 1) >> 1);

/** The latest results of a repeated measurement. A single outlier does not change their median. */
export class Samples {
  #values: number[] = [];
  #median: number | undefined;

  get median(): number | undefined {
    return this.#median;
  }

  add(value: number): void {
    this.#values = [...this.#values, value].slice(-KEPT);
    this.#median = lowerMedian(this.#values);
  }
}
