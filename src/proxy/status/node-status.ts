import type { FollowerStatus, NodeStatus } from '../../admin/status.ts';
import type { NodeConfig } from '../../config/schema.ts';
import type { Observer } from '../observer.ts';
import type { StatusParts } from './status-parts.ts';

type Parts = Pick<StatusParts, 'config' | 'node' | 'raft'>;

/** Describes a data node, as this proxy or witness knows it. */
export function nodeStatus(entry: NodeConfig, parts: Parts, observer: Observer): NodeStatus {
  const { id } = entry;
  const { core } = parts.node;
  const epoch = core.logState.lastEpoch(id);
  const isMember = core.logState.members.has(id);
  const joining = id === parts.config.node && (core.state === 'joining' || core.state === 'catching-up');
  return {
    id,
    state: isMember ? 'member' : joining ? 'joining' : epoch === 0 ? 'unknown' : 'excluded',
    epoch,
    ...progressOf(entry, parts, observer),
  };
}

/** Describes a follower, regardless of its maintenance. */
export function followerStatus(entry: NodeConfig, parts: Parts, observer: Observer): FollowerStatus {
  const { id } = entry;
  const progress = progressOf(entry, parts, observer);
  const now = performance.now();
  const own = id === parts.config.node ? parts.node.core.following : undefined;
  const beat = progress.reachable ? parts.node.lastHeartbeatOf(id) : undefined;
  const lagMs = own === undefined ? beat?.lagMs : own.lagAt(now);
  return {
    id,
    ...progress,
    ready: own === undefined ? beat?.isReadable === true : own.problemAt(now) === undefined,
    lagMs: lagMs === undefined ? null : Math.round(lagMs),
  };
}

function progressOf(
  { id, client }: NodeConfig,
  { config, node, raft }: Parts,
  observer: Observer,
): Pick<NodeStatus, 'reachable' | 'committed' | 'lag' | 'client'> {
  const isSelf = id === config.node;
  const committed = isSelf ? node.core.committed : (node.lastHeartbeatOf(id)?.committed ?? null);
  return {
    reachable: isSelf || observer.isReachable(id),
    committed,
    lag: committed === null ? null : Math.max(0, raft.status.commitIndex - committed),
    client: client === undefined ? null : `${client.host}:${client.port}`,
  };
}
