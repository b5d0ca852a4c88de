import type { CommitTimeline } from '../cluster/clients/commit-timeline.ts';
import type { CoordinatorOutcome } from '../commit/core/coordinator.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Phase } from './metrics.ts';

/** One phase of one commit. */
export interface CommitStep {
  readonly phase: Exclude<Phase, 'total' | 'replay'>;
  readonly from: number;
  readonly to: number;
  /** The nodes that the phase waited for, or the node that made it fail. */
  readonly nodes: readonly NodeId[];
}

/** The facts about a commit that are logged and traced. Error messages are omitted, because they can quote row data. */
export interface CommitReport {
  readonly course: CommitTimeline;
  readonly database: string;
  readonly outcome: CoordinatorOutcome['type'];
  readonly sqlstate: string | undefined;
  readonly steps: readonly CommitStep[];
}

export interface CommitEnd {
  readonly at: number;
  readonly self: NodeId;
  readonly leader: NodeId | null;
  /** The node whose transaction won a conflict against the reported transaction. */
  readonly winner: NodeId | undefined;
}

/** Returns the phases that a commit reached, in order. If the commit failed, it failed in the last returned phase. */
export function stepsOf(course: CommitTimeline, { at, self, leader, winner }: CommitEnd): CommitStep[] {
  const { members, votes, refusedBy, proposed, decided } = course;
  const silent = members.filter((id) => id !== self && !votes.some(({ node }) => node === id));
  const lastVote = votes.findLast((vote) => vote.at <= (proposed ?? at));
  const opponent = winner ?? refusedBy;
  // If every member voted yes, the vote phase ends with the last vote. The proposal can come later if the cluster has
  // no leader, and that delay must not be blamed on the member that voted last.
  const voted = silent.length === 0 && opponent === undefined ? (lastVote?.at ?? course.decoded ?? proposed) : proposed;
  const phases: [CommitStep['phase'], number | undefined, readonly NodeId[]][] = [
    ['prepare', refusedBy === self ? undefined : course.prepared, [self]],
    // A node without peers may propose the commit before it has decoded the transaction. The decode phase then ends at
    // the proposal.
    ['decode', proposed === undefined ? course.decoded : Math.min(course.decoded ?? proposed, proposed), [self]],
    ['vote', voted, silent.length > 0 || lastVote === undefined ? silent : [lastVote.node]],
    ['precommit', decided, leader === null ? [] : [leader]],
    ['commit', at, course.everywhere ? members : [self]],
  ];
  const steps: CommitStep[] = [];
  for (const [phase, end, nodes] of phases) {
    const from = steps.at(-1)?.to ?? course.begun;
    if (end === undefined)
      return [...steps, { phase, from, to: at, nodes: opponent === undefined ? nodes : [opponent] }];
    // Decoding runs concurrently with PREPARE TRANSACTION and can finish first, so `end` can be earlier than `from`.
    steps.push({ phase, from, to: Math.max(from, end), nodes });
  }
  return steps;
}
