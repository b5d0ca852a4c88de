/** Findings about the settings of the PostgreSQL servers. */
import type { Drift } from '../../postgres/server-profile.ts';
import type { ClusterStatus } from '../status.ts';
import { isFollower, runHere } from './facts.ts';
import { finding, type Finding } from './finding.ts';
import { named, subject } from './text.ts';

export const diagnoseServerSettings = (status: ClusterStatus): Finding[] => [
  ...diagnoseFiles(status),
  ...listDrift(status, false).map(({ id, list }) =>
    finding(
      'servers-differ',
      [id],
      `PostgreSQL is set up differently on nodes ${status.node} and ${id}`,
      `Make the PostgreSQL servers alike, or results depend on the node. ${list}`,
    ),
  ),
  ...diagnosePendingRestarts(status),
];

/** Such a difference may be intended and permanent, so all other findings should precede it. */
export const diagnoseTuning = (status: ClusterStatus): Finding[] =>
  listDrift(status, true).map(({ id, list }) =>
    finding(
      'tuning-differs',
      [id],
      `PostgreSQL is tuned differently on nodes ${status.node} and ${id}`,
      `${list} If that is not intended, run ALTER SYSTEM and pg_reload_conf() through a proxy.`,
    ),
  );

const describe = ({ name, here, there }: Drift): string =>
  here === there ? `${name} differs` : `${name} is '${there}', not '${here}'`;

const withServers = ({ nodes, followers = [] }: ClusterStatus) => [...nodes, ...followers];

/** A follower has another workload than the members, so its tuning is not compared. */
function listDrift(status: ClusterStatus, isTuning: boolean): { id: number; list: string }[] {
  if (isTuning && isFollower(status)) return [];
  return (isTuning ? status.nodes : withServers(status)).flatMap(({ id, report }) => {
    const drift = (report?.drift ?? []).filter((one) => (one.isTuning === true) === isTuning);
    return drift.length === 0 ? [] : { id, list: `On node ${id}, ${drift.map(describe).join('; ')}.` };
  });
}

function diagnoseFiles(status: ClusterStatus): Finding[] {
  return withServers(status).flatMap(({ id, report: { restartObstacles = [], refusedSettings = [] } = {} }) => {
    const found: Finding[] = [];
    if (restartObstacles.length > 0) {
      const explanation = `${restartObstacles.join(' ')} Correct that server's configuration before it is restarted.`;
      found.push(finding('restart-would-fail', [id], `Node ${id} would not return after a restart`, explanation));
    }
    if (refusedSettings.length > 0) {
      const explanation =
        `${refusedSettings.join(' ')} The node keeps trying. Remove the cause, or change the setting again through ` +
        'a proxy.';
      found.push(finding('setting-refused', [id], `Node ${id} could not apply an ALTER SYSTEM`, explanation));
    }
    return found;
  });
}

function diagnosePendingRestarts(status: ClusterStatus): Finding[] {
  const nodes = withServers(status);
  const waitingFor = (wanted: (name: string) => boolean): number[] =>
    nodes.filter(({ report }) => report?.pendingRestart?.some(wanted) === true).map(({ id }) => id);
  const ids = waitingFor(() => true);
  if (ids.length === 0) return [];
  const names = new Set(nodes.flatMap(({ report }) => report?.pendingRestart ?? []));
  const changes = [...names].map((name) => `${name} on ${named(waitingFor((one) => one === name))}`);
  const isSafe = nodes.every(({ report }) => (report?.restartObstacles ?? []).length === 0);
  return [
    finding(
      'restart-pending',
      ids,
      `${subject(ids, 'needs', 'need')} a restart of PostgreSQL`,
      `These changes take effect only then: ${changes.join('; ')}.`,
      isSafe ? [runHere(status, 'restart')] : [],
    ),
  ];
}
