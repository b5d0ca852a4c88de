/** Connects the real NodeList to a simulated node, to model `pgmm nodes remove`. */
import { formatNodeIds, type Heartbeat } from '../../src/cluster/messages.ts';
import { NodeList } from '../../src/cluster/node-list.ts';
import type { NodeId } from '../../src/runtime/ids.ts';
import type { Logger } from '../../src/runtime/log.ts';
import type { SimNode } from './node.ts';

export function nodeListOf(node: SimNode): NodeList {
  const other = (id: NodeId): SimNode => node.world.nodes[id - 1];
  return new NodeList({
    self: node.id,
    configured: () => node.configured,
    voters: node.configured,
    lastHeartbeatOf: (id) => {
      const { configured, core } = other(id);
      const nodes = formatNodeIds(configured);
      return { nodes, voters: nodes, votes: true, decided: core.logState.index } as Heartbeat;
    },
    isUp: (id) => other(id).process.alive,
    hasJoined: () => true,
    isExcluded: (id) => !node.core.logState.members.has(id),
    decided: () => node.core.logState.index,
    raft: { changeVoters: (voters, observers) => void node.stepRaft({ type: 'voters', voters, observers }) },
    connect: () => undefined,
    log: console as unknown as Logger,
  });
}
