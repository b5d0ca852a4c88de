import type { CoordinatorOutcome } from '../../commit/core/coordinator.ts';
import type { Gid, NodeId } from '../../runtime/ids.ts';

/** The timeline of a commit that originates on this node. Times come from `performance.now()`. */
export interface CommitTimeline {
  readonly gid: Gid;
  /** The database's key in the log. */
  readonly database: string;
  /** Whether the client waits for the commit on every member. */
  readonly everywhere: boolean;
  /** The members when the commit began, this node included. */
  readonly members: readonly NodeId[];
  /**
   * The yes votes in order of arrival. A node can appear twice, because if the transaction's group fails, the members
   * vote again on the transaction alone.
   */
  readonly votes: { readonly node: NodeId; readonly at: number }[];
  /** The first node that could not prepare the transaction. */
  refusedBy?: NodeId;
  readonly begun: number;
  prepared?: number;
  decoded?: number;
  proposed?: number;
  decided?: number;
}

/** Called when the client is answered. */
export type CommitEnded = (timeline: CommitTimeline, outcome: CoordinatorOutcome) => void;
