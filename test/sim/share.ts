import { createRequire } from 'node:module';
import { compileFunction } from 'node:vm';
import { expect } from 'vitest';
import { RUN_SEED } from '../support/seed.ts';
import { compile } from './compile.ts';
import type * as Run from './run.ts';
import { Summary } from './summary.ts';

const compiled = { exports: {} as typeof Run };
const load = compileFunction(await compile('test/sim/run.ts', 'cjs'), ['module', 'require'], { filename: 'simulator' });
load.call(undefined, compiled, createRequire(import.meta.url));
export const { runSeed } = compiled.exports;

/** The total number of runs, which the test files divide among themselves. */
export const SEEDS = Number(process.env['SEEDS'] ?? 100);
export const STEPS = 2000;

/** Prints the trace of a run that breaks a rule, and throws an error that names seed, rule and command. */
export function runOrThrow(seed: number, steps = STEPS): Run.RunResult {
  const result = runSeed(seed, steps);
  if (result.failure === undefined) return result;
  console.log(compiled.exports.printFailure(result));
  const { rule, message } = result.failure;
  throw new Error(`seed ${seed} breaks rule "${rule}" (npm run sim -- --seed ${seed} --steps ${steps}): ${message}`);
}

/**
 * Checks that the runs from `first` to `last` break no rule, and that the usual events occur in them. Runs are numbered
 * from 1, and a run's seed is RUN_SEED plus its number.
 */
export function runShare(first: number, last: number): void {
  const summary = new Summary();
  for (let run = first; run <= last; run++) {
    const result = runOrThrow(RUN_SEED + run);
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
