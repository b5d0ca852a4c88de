import { compare } from './compare.ts';
import type { Action } from './features.ts';
import { generate } from './generate.ts';
import { describeProgram, type Program } from './program.ts';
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

/** Runs the programs of consecutive seeds. Returns their number, and the seeds that differ by kind of difference. */
export async function search(
  targets: readonly Target[],
  { firstSeed, continues, without, also, shown, report }: Search,
): Promise<{ programs: number; seeds: Map<string, number[]> }> {
  const check = (program: Program) => compare(targets, program);
  const seeds = new Map<string, number[]>();
  let programs = 0;
  for (; continues(programs); programs++) {
    const seed = firstSeed + programs;
    const program = generate(seed, without, also);
    const difference = await check(program);
    if (difference === undefined) continue;
    const known = [...(seeds.get(difference.kind) ?? []), seed];
    seeds.set(difference.kind, known);
    if (known.length > shown) continue;
    const least = await shrink({ program, difference }, check);
    const lines = [...describeProgram(least.program), ...least.difference.lines.map((line) => `=> ${line}`)];
    report([`seed ${seed}: ${difference.kind}`, ...lines].join('\n  '));
  }
  return { programs, seeds };
}
