import type { NodeStatus } from '../../admin/status.ts';
import type { NodeConfig } from '../../config/schema.ts';
import type { Observer } from '../observer.ts';
import type { StatusParts } from './status-parts.ts';

/** Describes a data node, as this proxy or witness knows it. */
export function nodeStatus(
  { id, client }: NodeConfig,
  { config, node, raft }: Pick<StatusParts, 'config' | 'node' | 'raft'>,
  observer: Observer,
): NodeStatus {
  const isSelf = id === config.node;
  const epoch = node.core.logState.lastEpoch(id);
  const isMember = node.core.logState.members.has(id);
  const committed = isSelf ? node.core.committed : (node.lastHeartbeatOf(id)?.committed ?? null);
  const joining = isSelf && (node.core.state === 'joining' || node.core.state === 'catching-up');
  return {
    id,
    state: isMember ? 'member' : joining ? 'joining' : epoch === 0 ? 'unknown' : 'excluded',
    epoch,
    reachable: isSelf || observer.isReachable(id),
    committed,
    lag: committed === null ? null : Math.max(0, raft.status.commitIndex - committed),
    client: client === undefined ? null : `${client.host}:${client.port}`,
  };
}
