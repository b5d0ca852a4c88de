/** The instructions for an operator who must change other nodes' files. */

export const nextSteps = (steps: readonly string[]): string =>
  ['\nNext:', ...steps.map((step, index) => `${index + 1}. ${step}`)].join('\n');

export const stepOnVoters = (ids: readonly number[], command: string): string =>
  `on node ${ids.join(', then on node ')}:\n     ${command}`;

export const stepOnFollower = (id: number, command: string): string =>
  `on follower ${id}, as soon as its proxy is running:\n     ${command}`;
