import type { NodeId } from '../../runtime/ids.ts';
import type { Heartbeat } from '../../cluster/messages.ts';
import type { Donor } from './recloner.ts';

/** This node's view of the other nodes. */
export interface Cluster {
  readonly leader: NodeId | null;
  /** Whether the decision log lists the node as a member. */
  readonly isMember: (node: NodeId) => boolean;
  readonly isUp: (node: NodeId) => boolean;
  readonly lastHeartbeatOf: (node: NodeId) => Heartbeat | undefined;
}

/**
 * Returns the possible donors in order of preference. The leader comes last, because it already has extra work. A
 * member whose heartbeat shows no PostgreSQL or no epoch is omitted, because it may itself be unable to catch up.
 * Without a leader the membership is unknown, so there is no donor.
 */
export function donorsAmong(
  others: readonly NodeId[],
  { leader, isMember, isUp, lastHeartbeatOf }: Cluster,
): readonly Donor[] {
  if (leader === null) return [];
  const isActive = (beat: Heartbeat | undefined): boolean => beat?.postgres === true && beat.epoch !== 0;
  return others
    .filter((node) => isUp(node) && isMember(node) && isActive(lastHeartbeatOf(node)))
    .sort((a, b) => Number(a === leader) - Number(b === leader))
    .map((node) => {
      const { committed, bypassed } = lastHeartbeatOf(node)!;
      return { node, committed, bypassed };
    });
}
