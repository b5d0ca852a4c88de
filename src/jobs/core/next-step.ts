import type { ErrorReport } from '../../commit/core/types.ts';
import type { NodeId } from '../../runtime/ids.ts';

/**
 * What the nodes are at with a job. `do`: the statement itself, or what goes before it where it could not be taken
 * back. `finish`: the statement, once every node has said that it can. `undo`: nothing may be left of it.
 */
export type JobGoal = 'do' | 'finish' | 'undo';

export interface InvalidIndex {
  /** Quoted, with its schema. */
  readonly name: string;
  /** As pg_get_indexdef() has it. */
  readonly definition: string;
  /** Empty for that of the database. */
  readonly tablespace: string;
}

/** What the client is told, and which node said so; undefined where all of them did. */
export interface JobFailure extends ErrorReport {
  readonly node?: NodeId | undefined;
  readonly position?: number | undefined;
  /** What stays on every node when the job is taken back. */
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
  /** It has a part that runs only when all nodes are ready. */
  readonly finishes: boolean;
  /** What it has done can be taken back. */
  readonly undoable: boolean;
}

export type JobStep =
  | { readonly type: 'wait' }
  | { readonly type: 'lead'; readonly to: JobGoal; readonly outcome: JobFailure | undefined }
  | { readonly type: 'end'; readonly outcome: JobFailure | undefined };

/**
 * What follows from what the members have reported. A node that is away is not waited for: it does the job when it
 * returns, before anything that came after the end. Whoever looks, and whenever, comes to the same or waits, and the
 * first who writes it down counts.
 */
export function nextStep(job: JobProgress, members: ReadonlySet<NodeId>): JobStep {
  const reports = job.reports.filter(({ node, goal }) => goal === job.goal && members.has(node));
  if (members.size === 0 || reports.length < members.size) return { type: 'wait' };
  const outcome = firstFailure(reports, job.origin);
  if (outcome !== undefined && job.goal !== 'undo' && job.undoable) return { type: 'lead', to: 'undo', outcome };
  if (outcome === undefined && job.goal === 'do' && job.finishes) return { type: 'lead', to: 'finish', outcome };
  return { type: 'end', outcome };
}

/** Of the node that the client is connected to, if that one failed. */
function firstFailure(reports: readonly JobReport[], origin: NodeId): JobFailure | undefined {
  const failed = reports.filter(({ failure }) => failure !== undefined);
  const first = failed.find(({ node }) => node === origin) ?? failed.toSorted((a, b) => a.node - b.node).at(0);
  if (first?.failure === undefined) return undefined;
  const { sqlstate, message } = first.failure;
  const saidByAll =
    failed.length === reports.length &&
    failed.every(({ failure }) => failure?.sqlstate === sqlstate && failure.message === message);
  return saidByAll ? first.failure : { ...first.failure, node: first.node };
}

/** Who writes down what follows: the node that the client waits at, or else one that all agree on. */
export function leads(self: NodeId, origin: NodeId, members: ReadonlySet<NodeId>): boolean {
  return self === (members.has(origin) ? origin : Math.min(...members));
}
