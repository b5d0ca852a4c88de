import type { Finding, SuggestedCommand } from './finding.ts';

/** Returns `node 2` or `nodes 2, 3`. */
export const named = (ids: readonly number[]): string => `${ids.length === 1 ? 'node' : 'nodes'} ${ids.join(', ')}`;

export const capitalized = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);

/** Begins a sentence with the nodes and the matching form of a verb, as in `Nodes 2, 3 have`. */
export const subject = (ids: readonly number[], singular: string, plural: string): string =>
  `${capitalized(named(ids))} ${ids.length === 1 ? singular : plural}`;

const placeOf = ({ node, condition }: SuggestedCommand): string =>
  `on node ${node}${condition === null ? '' : `, ${condition}`}`;

/** Formats a finding as one paragraph, for the log and for `advice` in `/status`. */
export function asParagraph({ headline, explanation, commands }: Finding): string {
  const steps = commands.map((one) => `${capitalized(placeOf(one))}, run "${one.line}".`);
  return [`${headline}.`, explanation, ...steps].join(' ');
}

/** Formats a finding's commands for a terminal. Each has a line of its own, so that it can be copied. */
export const commandLines = ({ commands }: Finding): string[] =>
  commands.flatMap((one) => [`${placeOf(one)}:`, `  ${one.line}`]);
