/** Findings about the nodes that the leader has found slow or half connected. */
import type { Resource } from '../../cluster/core/health/report.ts';
import type { ClusterStatus, ImpairmentStatus } from '../status.ts';
import { finding, type Finding } from './finding.ts';
import { capitalized } from './text.ts';

const SUBJECTS: Readonly<Record<Resource, string>> = {
  processor: 'The processor',
  postgres: 'The PostgreSQL server',
  wal: 'The WAL disk',
  data_dir: 'The data_dir disk',
  network: 'The network',
};

export const isImpaired = ({ impairments = [] }: ClusterStatus, id: number): boolean =>
  impairments.some(({ node }) => node === id);

/** This node's own impairment comes first, because it explains a refusal of writes. */
export function diagnoseImpairments({ node: self, nodes, impairments = [] }: ClusterStatus): Finding[] {
  return impairments
    .toSorted((a, b) => Number(b.node === self) - Number(a.node === self))
    .map((one) => describe(one, nodes.find(({ id }) => id === one.node)?.state === 'member'));
}

function describe(
  { node, slowness, probation, cutFrom = node, figures = '' }: ImpairmentStatus,
  isMember: boolean,
): Finding {
  const stays =
    `Commits wait for node ${node}. It remains a member if too few healthy members would be left, or if ` +
    'member.exclude_impaired is off.';
  if (slowness === undefined)
    return finding(
      'link-down',
      [node, cutFrom],
      `The link between nodes ${Math.min(node, cutFrom)} and ${Math.max(node, cutFrom)} is down`,
      'Both nodes are running. Check the network, the firewall and nodes[].peer in both directions. ' +
        (isMember ? stays : `Node ${node} is excluded, and returns by itself with the link.`),
    );
  const outlook = isMember ? stays : `Node ${node} is excluded, and returns by itself when it is quick again.`;
  return finding(
    'node-slow',
    [node],
    `${SUBJECTS[slowness.resource]} of node ${node} ${probation === undefined ? 'is' : 'was'} slow`,
    `${capitalized(figures)}. ` +
      (probation === undefined
        ? `${outlook} If this latency is normal, raise member.slow_threshold on all nodes.`
        : `The node counts as healthy if it remains quick for another ${Math.ceil(probation / 1000)} s.`),
  );
}
