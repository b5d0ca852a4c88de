import { compare, type Difference } from './compare.ts';
import type { Action } from './features.ts';
import { generate } from './generate.ts';
import { describeProgram, type Step as ProgramStep } from './program.ts';
import { shrink } from './shrink.ts';
import type { Target } from './target.ts';

export interface Search {
  readonly firstSeed: number;
  /** Whether to run another program after `done` programs. */
  readonly continues: (done: number) => boolean;
  readonly without?: readonly string[];
  readonly also?: readonly Action[];
  /** How many findings of each kind are shrunk and reported. */
  readonly shown: number;
  readonly report: (finding: string) => void;
}

/** The program of one seed, with functions that also accept any subset of its steps. */
export interface Trial<Step> {
  readonly program: readonly Step[];
  readonly check: (program: readonly Step[]) => Promise<Difference | undefined>;
  readonly describe: (program: readonly Step[]) => string[];
}

export interface SearchResult {
  readonly programs: number;
  /** The seeds that differ, by kind of difference. */
  readonly seeds: Map<string, number[]>;
}

/** Runs the programs of consecutive seeds, in which one transaction is open at a time. */
export function search(targets: readonly Target[], options: Search): Promise<SearchResult> {
  const trialOf = (seed: number): Trial<ProgramStep> => ({
    program: generate(seed, options.without, options.also),
    check: (program) => compare(targets, program),
    describe: describeProgram,
  });
  return runTrials([trialOf], options);
}

/** Runs the trials of consecutive seeds. The `runners` work in parallel, and each takes the next unused seed. */
export async function runTrials<Step>(
  runners: readonly ((seed: number) => Trial<Step>)[],
  { firstSeed, continues, shown, report }: Search,
): Promise<SearchResult> {
  const seeds = new Map<string, number[]>();
  let programs = 0;
  async function work(trialOf: (seed: number) => Trial<Step>): Promise<void> {
    while (continues(programs)) {
      const seed = firstSeed + programs++;
      const { program, check, describe } = trialOf(seed);
      const difference = await check(program).catch((cause: unknown) => {
        throw new Error(`could not run seed ${seed}`, { cause });
      });
      if (difference === undefined) continue;
      const known = [...(seeds.get(difference.kind) ?? []), seed];
      seeds.set(difference.kind, known);
      if (known.length > shown) continue;
      const least = await shrink({ program, difference }, check);
      const lines = [...describe(least.program), ...least.difference.lines.map((line) => `=> ${line}`)];
      report([`seed ${seed}: ${difference.kind}`, ...lines].join('\n  '));
    }
  }
  await Promise.all(runners.map(work));
  return { programs, seeds };
}
