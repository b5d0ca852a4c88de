import type { PgError } from '../../runtime/errors.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { JobStatement } from '../../sql/jobs/jobs.ts';
import type { JobFailure, JobGoal, JobReport } from './core/next-step.ts';

/** The command that every node runs. It is stored as JSON in multimaster.job. */
export interface JobCommand {
  readonly job: JobStatement;
  /** The client's text, with an index name added if the client gave none. */
  readonly statement: string;
  readonly role: string;
  readonly sessionRole: string;
  readonly settings: Readonly<Record<string, string>>;
  readonly finishes: boolean;
  readonly undoable: boolean;
  /** Whether a failed index build leaves an invalid index, as in PostgreSQL. */
  readonly keepsInvalid?: boolean;
}

/** A job as read from this node's tables. */
export interface Job {
  readonly id: string;
  readonly number: number;
  readonly origin: NodeId;
  readonly command: JobCommand;
  readonly goal: JobGoal;
  /** The error with which the job has ended or will end; undefined unless it has failed. */
  readonly outcome: JobFailure | undefined;
  readonly ended: boolean;
  readonly reports: readonly JobReport[];
  readonly state: JobState;
}

/** This node's own progress with a job, which is not replicated. */
interface JobState {
  /** The state before the first attempt; undefined if the job has not begun on this node. */
  readonly note: JobNote | undefined;
  /** The last phase of the job that this node has completed. If the phase failed, `failure` has the error. */
  readonly goal: JobGoal | undefined;
  readonly failure: JobFailure | undefined;
}

/**
 * The state that a node persists before it first attempts a job, such as whether the object already existed. The node
 * needs it to resume the job after a crash, and to undo the job.
 */
export type JobNote = Readonly<Record<string, string | boolean | readonly string[] | null>>;

export function listIn(note: JobNote, key: string): readonly string[] {
  const value = note[key];
  return typeof value === 'object' && value !== null ? value : [];
}

/** Returns the job without its client's timeouts. */
export function withoutTimeouts(job: Job): Job {
  const settings = { ...job.command.settings, lock_timeout: '0', statement_timeout: '0' };
  return { ...job, command: { ...job.command, settings } };
}

/** Whether the error comes from a cancel request or a timeout. */
export const isInterruption = ({ sqlstate }: Pick<JobFailure, 'sqlstate'>): boolean =>
  sqlstate === '57014' || sqlstate === '55P03';

export function toFailure({ sqlstate, message, detail, hint, fields, position }: PgError): JobFailure {
  return { sqlstate, message, detail, hint, fields: { ...fields }, position };
}
