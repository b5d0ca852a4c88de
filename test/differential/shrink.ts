import type { Difference } from './compare.ts';

export interface Finding<Step> {
  readonly program: readonly Step[];
  readonly difference: Difference;
}

/** Removes ever shorter runs of steps, for as long as the same kind of difference remains. */
export async function shrink<Step>(
  finding: Finding<Step>,
  compare: (program: readonly Step[]) => Promise<Difference | undefined>,
): Promise<Finding<Step>> {
  let least = finding;
  for (let length = Math.ceil(least.program.length / 2); length > 0; length >>= 1) {
    // Remove steps from the end first, because later steps depend on earlier ones.
    for (let end = least.program.length; end > 0; end -= length) {
      const program = least.program.filter((_step, at) => at < end - length || at >= end);
      const difference = program.length === 0 ? undefined : await compare(program);
      if (difference?.kind === finding.difference.kind) least = { program, difference };
    }
  }
  return least;
}
