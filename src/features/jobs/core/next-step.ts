import type { ErrorReport } from '../../../commit/core/types.ts';
import type { NodeId } from '../../../runtime/ids.ts';

/**
 * The phase of a job that all nodes have to complete next.
 *
 * - `do`: run the statement or, for a job with two phases, only prepare for it.
 * - `finish`: run the statement of a two-phase job, after every member has reported that it is ready.
 * - `undo`: revert the job.
 */
export type JobGoal = 'do' | 'finish' | 'undo';

export interface InvalidIndex {
  /** The quoted, schema-qualified name. */
  readonly name: string;
  /** The output of pg_get_indexdef(). */
  readonly definition: string;
  /** Empty for the database's default tablespace. */
  readonly tablespace: string;
}

/** The error that the client receives. `node` is the node that reported it, or undefined if all nodes did. */
export interface JobFailure extends ErrorReport {
  readonly node?: NodeId | undefined;
  readonly position?: number | undefined;
  /** The invalid indexes that remain on every node after the job is undone. */
  readonly left?: readonly InvalidIndex[];
}

export interface JobReport {
  readonly node: NodeId;
  readonly goal: JobGoal;
  readonly failure: JobFailure | undefined;
}

export interface JobProgress {
  readonly goal: JobGoal;
  readonly origin: NodeId;
  readonly reports: readonly JobReport[];
  /** Whether the job has a `finish` phase, which runs only when all members are ready. */
  readonly finishes: boolean;
  /** Whether the job can be undone after a failure. */
  readonly undoable: boolean;
}

export type JobStep =
  | { readonly type: 'wait' }
  | { readonly type: 'lead'; readonly to: JobGoal; readonly outcome: JobFailure | undefined }
  | { readonly type: 'end'; readonly outcome: JobFailure | undefined };

/**
 * Decides from the members' reports whether a job waits, advances to another phase (`lead`), or ends.
 *
 * The job does not wait for an absent node. That node does the job when it returns, before it commits any transaction
 * that followed the job's end.
 *
 * Any node may call this function at any time: all nodes get the same step, or else `wait`. If several nodes record a
 * step, only the first takes effect.
 */
export function nextStep(job: JobProgress, members: ReadonlySet<NodeId>): JobStep {
  const reports = job.reports.filter(({ node, goal }) => goal === job.goal && members.has(node));
  if (members.size === 0 || reports.length < members.size) return { type: 'wait' };
  const outcome = firstFailure(reports, job.origin);
  if (outcome !== undefined && job.goal !== 'undo' && job.undoable) return { type: 'lead', to: 'undo', outcome };
  if (outcome === undefined && job.goal === 'do' && job.finishes) return { type: 'lead', to: 'finish', outcome };
  return { type: 'end', outcome };
}

/** Chooses the error for the client: the origin's, or else that of the failed node with the lowest ID. */
function firstFailure(reports: readonly JobReport[], origin: NodeId): JobFailure | undefined {
  const failed = reports.filter(({ failure }) => failure !== undefined);
  const first = failed.find(({ node }) => node === origin) ?? failed.toSorted((a, b) => a.node - b.node).at(0);
  if (first?.failure === undefined) return undefined;
  const { sqlstate, message } = first.failure;
  const isReportedByAll =
    failed.length === reports.length &&
    failed.every(({ failure }) => failure?.sqlstate === sqlstate && failure.message === message);
  return isReportedByAll ? first.failure : { ...first.failure, node: first.node };
}

/**
 * Whether this node is responsible for advancing or ending a job. Normally the job's origin is, because the client
 * waits there. If the origin is not a member, the member with the lowest ID takes over.
 */
export function drivesJob(self: NodeId, origin: NodeId, members: ReadonlySet<NodeId>): boolean {
  return self === (members.has(origin) ? origin : Math.min(...members));
}
