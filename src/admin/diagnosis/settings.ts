/** Findings about the cluster's settings. */
import type { SettingDifference } from '../../cluster/core/settings-agreement.ts';
import type { ClusterStatus } from '../status.ts';
import { finding, type Finding } from './finding.ts';
import { named, subject } from './text.ts';

const DURATIONS = /^(heartbeat\.timeout|election\.follow_writer|member\.slow_threshold)$/;

const OUTLOOKS: Readonly<Partial<Record<string, string>>> = {
  'sequences.stride': 'It cannot be changed, and a node with another value is not a member.',
  'referee.url': 'Each node uses its own value. Unless both name the same server, each node can form a majority.',
};
const USUAL_OUTLOOK = 'It changes when all data nodes run with the same new value.';

function shown(name: string, text: string): string {
  if (text === 'null') return 'none';
  return text.replaceAll('"', '').replaceAll(',', ', ') + (DURATIONS.test(name) ? 'ms' : '');
}

export const diagnoseSettings = ({ observed }: ClusterStatus): Finding[] =>
  (observed.settingDifferences ?? []).map(describe);

function describe({ name, recorded, files }: SettingDifference): Finding {
  const nodesWith = (wanted: (value: string) => boolean): number[] =>
    files.filter(({ value }) => wanted(value)).map(({ node }) => node);
  const values = [...new Set(files.map(({ value }) => value))].map(
    (value) => `${shown(name, value)} on ${named(nodesWith((one) => one === value))}`,
  );
  const differing = nodesWith((value) => value !== recorded);
  return finding(
    'settings-differ',
    differing,
    `${subject(differing, 'has', 'have')} a different ${name}${recorded === null ? '' : ' than the cluster'}`,
    `The files have ${values.join('; ')}. ` +
      (recorded === null ? 'The cluster has no value yet. ' : `The recorded value is ${shown(name, recorded)}. `) +
      `${OUTLOOKS[name] ?? USUAL_OUTLOOK} Make the files equal, and reload or restart one proxy at a time.`,
  );
}
