import type { ClusterStatus } from '../status.ts';
import { finding, type Finding } from './finding.ts';
import type { Peer } from './peers.ts';
import { named } from './text.ts';

/** Reports a node that is not a voter, and that only some voters have in their `nodes` setting. */
export function diagnoseNodeLists({ node, voters }: ClusterStatus, peers: readonly Peer[]): Finding[] {
  if (voters === undefined || voters === null) return [];
  const files = [
    { id: node, nodes: [node, ...peers.map(({ id }) => id)] },
    ...peers.flatMap(({ id, nodes, contact }) => (contact === 'reachable' && nodes ? [{ id, nodes }] : [])),
  ].filter(({ id }) => voters.includes(id));
  const others = new Set(files.flatMap(({ nodes }) => nodes).filter((id) => !voters.includes(id)));
  return [...others].flatMap((other) => {
    const having = files.filter(({ nodes }) => nodes.includes(other)).map(({ id }) => id);
    const lacking = files.map(({ id }) => id).filter((id) => !having.includes(id));
    if (lacking.length === 0) return [];
    return finding(
      'nodes-differ',
      having,
      `Node ${other} is not a voter, and is listed in "nodes" only on ${named(having)}`,
      `If it was removed, run "pgmm nodes remove ${other}" on ${named(having)}. If it is to join, run "pgmm nodes ` +
        `add" with its entry on ${named(lacking)}. No other node can join or leave until then.`,
    );
  });
}
