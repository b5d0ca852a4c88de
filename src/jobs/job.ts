import type { PgError } from '../runtime/errors.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { JobStatement } from '../sql/jobs.ts';
import type { JobFailure, JobGoal, JobReport } from './core/next-step.ts';

/** What every node is to run, as it stands in multimaster.job: an older proxy may have written it. */
export interface JobCommand {
  readonly job: JobStatement;
  /** As the client wrote it, but for a name that PostgreSQL would have chosen. */
  readonly statement: string;
  readonly role: string;
  readonly sessionRole: string;
  readonly settings: Readonly<Record<string, string>>;
  readonly finishes: boolean;
  readonly undoable: boolean;
  /** All nodes know how to keep an index whose build fails. */
  readonly keepsInvalid?: boolean;
}

/** A job as this node has it. */
export interface Job {
  readonly id: string;
  readonly number: number;
  readonly origin: NodeId;
  readonly command: JobCommand;
  readonly goal: JobGoal;
  /** Why it ended, or will end, without success. */
  readonly outcome: JobFailure | undefined;
  readonly ended: boolean;
  readonly reports: readonly JobReport[];
  readonly state: JobState;
}

/** How far this node is with it. */
interface JobState {
  /** What was there before it began; undefined: it has not begun. */
  readonly note: JobNote | undefined;
  /** What it has come to, and how. */
  readonly goal: JobGoal | undefined;
  readonly failure: JobFailure | undefined;
}

/** What an action must know of before its first attempt, to go on after a crash or to take it back. */
export type JobNote = Readonly<Record<string, string | boolean | readonly string[] | null>>;

export function listIn(note: JobNote, key: string): readonly string[] {
  const value = note[key];
  return typeof value === 'object' && value !== null ? value : [];
}

export function toFailure({ sqlstate, message, detail, hint, fields, position }: PgError): JobFailure {
  return { sqlstate, message, detail, hint, fields: { ...fields }, position };
}
