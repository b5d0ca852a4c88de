import { describe, expect, it } from 'vitest';
import { drivesJob, nextStep, type JobGoal, type JobProgress } from '../../../src/features/jobs/core/next-step.ts';
import { nodeId, type NodeId } from '../../../src/runtime/ids.ts';

const nodes = (...ids: number[]): Set<NodeId> => new Set(ids.map(nodeId));
const duplicate = { sqlstate: '23505', message: 'could not create unique index "i"' };

/** Builds a job's progress. `reports` gives, by node, whether the node has reached the goal. */
function progress(goal: JobGoal, reports: Record<number, boolean>, more: Partial<JobProgress> = {}): JobProgress {
  return {
    goal,
    origin: nodeId(2),
    finishes: false,
    undoable: true,
    reports: Object.entries(reports).map(([node, isDone]) => ({
      node: nodeId(Number(node)),
      goal,
      failure: isDone ? undefined : duplicate,
    })),
    ...more,
  };
}

describe('the next step of a job', () => {
  it('waits for every member, and for nobody else', () => {
    expect(nextStep(progress('do', { 1: true, 2: true }), nodes(1, 2, 3))).toEqual({ type: 'wait' });
    expect(nextStep(progress('do', { 1: true, 2: true }), nodes(1, 2))).toEqual({ type: 'end', outcome: undefined });
    expect(nextStep(progress('do', {}), nodes())).toEqual({ type: 'wait' });
  });

  it('undoes the job after a failure, and names the node that failed', () => {
    const step = nextStep(progress('do', { 1: true, 2: true, 3: false }), nodes(1, 2, 3));
    expect(step).toEqual({ type: 'lead', to: 'undo', outcome: { ...duplicate, node: 3 } });
  });

  it('names no node if all report the same error', () => {
    const step = nextStep(progress('do', { 1: false, 2: false }, { undoable: false }), nodes(1, 2));
    expect(step).toEqual({ type: 'end', outcome: duplicate });
  });

  it("is recorded by one node: the client's node, as long as it is a member", () => {
    expect([1, 2, 3].filter((id) => drivesJob(nodeId(id), nodeId(2), nodes(1, 2, 3)))).toEqual([2]);
    expect([1, 3].filter((id) => drivesJob(nodeId(id), nodeId(2), nodes(1, 3)))).toEqual([1]);
  });
});
