import { expect } from 'vitest';
import { RUN_SEED } from '../support/seed.ts';
import { printFailure, runSeed } from './run.ts';
import { Summary } from './summary.ts';

/** How many runs the test files make together, each file its share of them. */
export const SEEDS = Number(process.env['SEEDS'] ?? 100);
export const STEPS = 2000;

/**
 * Runs are numbered from 1, and their seeds follow the seed of the test run. Every run keeps every rule, and what is
 * usual has happened in them.
 */
export function runShare(first: number, last: number): void {
  const summary = new Summary();
  for (let run = first; run <= last; run++) {
    const result = runSeed(RUN_SEED + run, STEPS);
    if (result.failure !== undefined) throw new Error(printFailure(result));
    summary.add(result.steps, result.counts);
  }
  if (process.env['SEEDS'] !== undefined) console.log(summary.print());
  const runs = last - first + 1;
  if (runs < 50) return;
  const usual = [
    'committed',
    'aborted 40001',
    'catch-ups',
    'log: exclude',
    'log: admit',
    'fault: proxy crash',
    'fault: postgres crash',
  ];
  // The limit must hold for any seeds, so it is far below the mean: it detects an event that has become rare.
  for (const what of usual) expect.soft(summary.counts.get(what), what).toBeGreaterThan(runs / 10);
}
