import type { CommitCourse } from '../cluster/clients/commit-course.ts';
import type { CoordinatorOutcome } from '../commit/core/coordinator.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Phase } from './metrics.ts';

/** One phase of one commit. */
export interface CommitStep {
  readonly phase: Exclude<Phase, 'total' | 'replay'>;
  readonly from: number;
  readonly to: number;
  /** The nodes that the phase waited for, or the one that made it fail. */
  readonly nodes: readonly NodeId[];
}

/** What the log and a trace say of a commit. The texts of errors are left out, as they may quote rows. */
export interface CommitReport {
  readonly course: CommitCourse;
  readonly database: string;
  readonly outcome: CoordinatorOutcome['type'];
  readonly sqlstate: string | undefined;
  readonly steps: readonly CommitStep[];
}

export interface CommitEnd {
  readonly at: number;
  readonly self: NodeId;
  readonly leader: NodeId | null;
  /** The node whose transaction won a conflict against this one. */
  readonly winner: NodeId | undefined;
}

/** The phases that a commit has reached, one after the other. A commit that failed did so in the last of them. */
export function stepsOf(course: CommitCourse, { at, self, leader, winner }: CommitEnd): CommitStep[] {
  const { members, votes, refusedBy, proposed, decided } = course;
  const silent = members.filter((id) => id !== self && !votes.some(({ node }) => node === id));
  const lastVote = votes.findLast((vote) => vote.at <= (proposed ?? at));
  const opponent = winner ?? refusedBy;
  // Once all votes are in, a commit waits for a leader: that time is no voter's fault.
  const voted = silent.length === 0 && opponent === undefined ? (lastVote?.at ?? course.decoded ?? proposed) : proposed;
  const phases: [CommitStep['phase'], number | undefined, readonly NodeId[]][] = [
    ['prepare', refusedBy === self ? undefined : course.prepared, [self]],
    // A node without peers may propose before its decoder has seen the transaction.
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
    // Decoding runs beside PREPARE TRANSACTION and may end first.
    steps.push({ phase, from, to: Math.max(from, end), nodes });
  }
  return steps;
}
