/** Majority calculations for a fixed set of voters. The tests compare them with an enumeration of all subsets. */
import type { LogIndex, NodeId } from '../../runtime/ids.ts';

export type VoteResult = 'won' | 'lost' | 'pending';

export const majority = (voters: number): number => Math.floor(voters / 2) + 1;

/**
 * The highest value that a majority of voters has reached. The values are Raft's match indexes, or the numbers of the
 * heartbeat rounds with which the leader confirms reads.
 */
export function reachedByMajority(values: readonly number[]): number {
  const descending = [...values].sort((a, b) => b - a);
  return descending[majority(values.length) - 1] ?? 0;
}

/** The highest index that a majority of voters holds. */
export function replicatedIndex(voters: readonly NodeId[], matchOf: (voter: NodeId) => LogIndex): LogIndex {
  return reachedByMajority(voters.map(matchOf)) as LogIndex;
}

/** Tallies an election. `votes` has the replies received so far. Replies from nodes outside `voters` are ignored. */
export function voteResult(voters: readonly NodeId[], votes: ReadonlyMap<NodeId, boolean>): VoteResult {
  const needed = majority(voters.length);
  const granted = voters.filter((voter) => votes.get(voter) === true).length;
  const refused = voters.filter((voter) => votes.get(voter) === false).length;
  if (granted >= needed) return 'won';
  return refused > voters.length - needed ? 'lost' : 'pending';
}
