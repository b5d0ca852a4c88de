import { describeRequest, type Program } from './program.ts';
import { isListed } from './refusals.ts';
import { run, type Observation, type Target } from './target.ts';

export interface Difference {
  /** The category of the difference, which shrinking the program must preserve. */
  readonly kind: string;
  readonly lines: readonly string[];
}

export const same = (a: readonly string[], b: readonly string[]): boolean => JSON.stringify(a) === JSON.stringify(b);
export const only = (a: readonly string[], b: readonly string[]): string =>
  a.filter((line) => !b.includes(line)).join('; ');

/** Runs a program on both targets, and returns the first difference that the manual does not allow. */
export async function compare([plain, cluster]: readonly Target[], program: Program): Promise<Difference | undefined> {
  const [expected, seen] = await Promise.all([run(plain, program), run(cluster, program)]);
  const diverged = compareNodes(seen.contents);
  if (diverged !== undefined) return diverged;
  const at = seen.answers.findIndex(({ lines }, i) => !same(lines, expected.answers[i].lines));
  if (at < 0) return compareEffects(expected, seen);
  const [wanted, { lines, errors }] = [expected.answers[at], seen.answers[at]];
  const request = program.flatMap(({ requests }) => requests)[at];
  // After a documented refusal the targets have different data, so the comparison ends.
  if (errors.some((error) => isListed(request, error, wanted.errors.at(0)) || cluster.faults?.explains(error)))
    return undefined;
  return {
    kind: `answer ${wanted.errors.at(0)?.slice(0, 5) ?? 'ok'} became ${errors.at(0)?.slice(0, 5) ?? 'ok'}`,
    lines: [
      describeRequest(request),
      `one server: ${[...wanted.lines, ...wanted.errors].join(', ')}`,
      `cluster: ${[...lines, ...errors].join(', ')}`,
    ],
  };
}

export function compareNodes([first, ...others]: Observation['contents']): Difference | undefined {
  const diverged = others.find((contents) => !same(contents, first));
  if (diverged === undefined) return undefined;
  return { kind: 'the nodes differ', lines: [`node 1: ${only(first, diverged)}`, `other: ${only(diverged, first)}`] };
}

function compareEffects(expected: Observation, seen: Observation): Difference | undefined {
  const pairs = [
    ['contents', expected.contents[0], seen.contents[0]],
    ['notifications', expected.notifications, seen.notifications],
  ] as const;
  const [kind, wanted, got] = pairs.find(([, a, b]) => !same(a, b)) ?? [];
  if (kind === undefined) return undefined;
  return { kind, lines: [`one server: ${only(wanted, got)}`, `cluster: ${only(got, wanted)}`] };
}
