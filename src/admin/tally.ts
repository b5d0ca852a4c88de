import type { Histogram, Registry } from 'prom-client';

/** One series of a histogram. */
export class Tally {
  count = 0;
  sum = 0;
  readonly #bounds: readonly number[];
  /** The number of values in each bucket, not cumulative. */
  readonly #counts: Float64Array;

  constructor(bounds: readonly number[]) {
    this.#bounds = bounds;
    this.#counts = new Float64Array(bounds.length + 1);
  }

  observe(value: number): void {
    let bucket = 0;
    while (bucket < this.#bounds.length && value > this.#bounds[bucket]) bucket += 1;
    this.#counts[bucket] += 1;
    this.count += 1;
    this.sum += value;
  }

  /** The cumulative bucket counts, as Prometheus expects them. */
  get buckets(): readonly { readonly le: number | '+Inf'; readonly value: number }[] {
    let value = 0;
    return [...this.#bounds, '+Inf' as const].map((le, bucket) => ({ le, value: (value += this.#counts[bucket]) }));
  }
}

/**
 * Registers a histogram that has one series for each Tally, distinguished by `label`. This avoids prom-client's
 * Histogram class, which validates and hashes the labels on every observation. At six observations per commit, that
 * would cost 3% of the proxy's time.
 */
export function registerTallies(
  registry: Registry,
  { name, help, label }: { readonly name: string; readonly help: string; readonly label: string },
  tallies: Readonly<Record<string, Tally>>,
): void {
  const values = () =>
    Object.entries(tallies).flatMap(([series, { buckets, sum, count }]) => [
      ...buckets.map(({ le, value }) => ({ metricName: `${name}_bucket`, labels: { le, [label]: series }, value })),
      { metricName: `${name}_sum`, labels: { [label]: series }, value: sum },
      { metricName: `${name}_count`, labels: { [label]: series }, value: count },
    ]);
  const get = () => Promise.resolve({ name, help, type: 'histogram', values: values() });
  const metric = { name, labelNames: [label], get };
  // The cast is safe, because the registry uses only these three properties to render a metric.
  registry.registerMetric(metric as unknown as Histogram);
}
