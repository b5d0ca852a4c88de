/**
 * Decides when a node may vote although its `data_dir` may lack entries that it has acknowledged.
 * Only the voters with which it decided those entries can know (docs/internals/recovery.md).
 */
import { majority } from '../../consensus/core/quorum.ts';
import { REFEREE, type LogIndex, type NodeId } from '../../runtime/ids.ts';

/** A machine that was restored from a snapshot looks like one that has only been rebooted. */
export type Doubt = 'copied' | 'rebooted';

interface LogFacts {
  /** Whether identity.json is a copy. */
  readonly isCopy: boolean;
  /** Whether the log has its voting right. */
  readonly votes: boolean;
  /** See LogStore. */
  readonly written: number;
  /** What `written` has reached since the machine started. Undefined if the log has not been used in that time. */
  readonly position: number | undefined;
}

export function doubtAbout({ isCopy, votes, written, position }: LogFacts): Doubt | undefined {
  if (isCopy || (position !== undefined && position > written)) return 'copied';
  return votes && position === undefined ? 'rebooted' : undefined;
}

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
export function missingConfirmations(facts: CopyFacts): NodeId[] {
  const { self, voters, last, confirmations, refereeIndex } = facts;
  const peers = [...confirmations.values()];
  const reached = Math.max(last, ...peers.map((peer) => peer.last));
  const hasRefereeConfirmed = refereeIndex !== undefined && refereeIndex <= reached;
  const voting = peers.filter(({ votes }) => votes).length;
  // These peers can decide a floor entry (consensus/core/floor.ts). `voters` may be outdated, and omit some of them.
  if (voting >= majority(voters.length)) return [];
  return voters.filter((id) => id !== self && !(id === REFEREE ? hasRefereeConfirmed : confirmations.has(id)));
}
