import { Histogram, Registry } from 'prom-client';
import { expect, it } from 'vitest';
import { registerTallies, Tally } from '../../../src/admin/tally.ts';

it("tallies produce the same output as prom-client's histogram", async () => {
  const [name, help, buckets] = ['seconds', 'Time.', [0.001, 0.5, 10]];
  const [ours, theirs] = [new Registry(), new Registry()];
  const tallies = { used: new Tally(buckets), unused: new Tally(buckets) };
  registerTallies(ours, { name, help, label: 'phase' }, tallies);
  const histogram = new Histogram({ name, help, buckets, labelNames: ['phase'], registers: [theirs] });
  for (const value of [0, 0.001, 0.002, 0.5, 10, 11]) {
    tallies.used.observe(value);
    histogram.observe({ phase: 'used' }, value);
  }
  histogram.zero({ phase: 'unused' });
  expect(await ours.metrics()).toBe(await theirs.metrics());
});
