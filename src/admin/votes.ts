import type { ClusterStatus } from './status.ts';

/** Counts the votes that the cluster can rely on without this node, and names the voters that are unavailable. */
export function otherVotes(status: ClusterStatus): { votes: number; missing: string[] } {
  const { node, nodes, witnesses, referee, voicelessPeers } = status;
  const voters = [
    // Do not count on the vote of a node in maintenance, because it may be stopped at any time.
    ...nodes.map((one) => ({ ...one, isFit: one.state === 'member' && (one.report?.maintenance ?? null) === null })),
    ...witnesses.map((one) => ({ ...one, isFit: true })),
  ].filter(({ id }) => id !== node);
  const missing = voters
    .filter(({ id, reachable, isFit }) => !reachable || !isFit || voicelessPeers.includes(id))
    .map(({ id }) => `node ${id}`);
  if (referee !== null && referee.state !== 'active') missing.push('the referee');
  return { votes: voters.length + Number(referee !== null) - missing.length, missing };
}

/** Returns a text such as `2 of 3 nodes`, which counts the members that this node can reach, including itself. */
export function headcount({ nodes, leader }: Pick<ClusterStatus, 'nodes' | 'leader'>): string {
  const present = nodes.filter(({ state, reachable }) => state === 'member' && reachable);
  // A proxy that has had no leader since its start does not know the members.
  if (present.length === 0 && leader === null) return 'members unknown';
  return `${present.length} of ${nodes.length} ${nodes.length === 1 ? 'node' : 'nodes'}`;
}
