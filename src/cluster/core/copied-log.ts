/**
 * Decides when a node may vote although its `data_dir` is a copy, which may lack entries that it has acknowledged.
 * Only the voters with which it decided those entries can know (docs/internals/recovery.md).
 */
import { majority } from '../../consensus/core/quorum.ts';
import { REFEREE } from '../../consensus/core/referee.ts';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';

/** A peer whose record of this node's log does not go beyond that log. */
export interface Confirmation {
  /** Whether the peer votes. If not, its own `data_dir` may be an old copy too, with old records. */
  readonly votes: boolean;
  /** An index that the peer's log is known to reach. */
  readonly last: LogIndex;
}

export interface CopyFacts {
  readonly self: NodeId;
  readonly voters: readonly NodeId[];
  readonly last: LogIndex;
  readonly confirmations: ReadonlyMap<NodeId, Confirmation>;
  /** The position of the referee, which keeps no records of logs. Undefined until it has answered. */
  readonly refereeIndex?: LogIndex | undefined;
}

/** Returns the voters whose confirmation is missing. The node may vote if there are none. */
export function missingConfirmations({ self, voters, last, confirmations, refereeIndex }: CopyFacts): NodeId[] {
  const peers = [...confirmations.values()];
  const reached = Math.max(last, ...peers.map((peer) => peer.last));
  const hasRefereeConfirmed = refereeIndex !== undefined && refereeIndex <= reached;
  // Every majority then includes one of these peers. They need not be in `voters`, which may be outdated.
  if (peers.filter(({ votes }) => votes).length > voters.length - majority(voters.length)) return [];
  return voters.filter((id) => id !== self && !(id === REFEREE ? hasRefereeConfirmed : confirmations.has(id)));
}
