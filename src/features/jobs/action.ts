import type { InvalidIndex } from './core/next-step.ts';
import type { JobCommand, JobNote } from './job.ts';
import type { WorkSession } from './work-session.ts';

/** The local implementation of one kind of job. Every step must be safe to interrupt at any point and to run again. */
export interface Action {
  /**
   * Reads the state from before the job, such as whether the object already exists. The result is persisted, and passed
   * to the other methods as `note`.
   */
  note(session: WorkSession, command: JobCommand): Promise<JobNote>;
  /** Does the job, or its first phase. `isRetry` is true if an earlier attempt failed or was interrupted. */
  run(session: WorkSession, command: JobCommand, note: JobNote, isRetry: boolean): Promise<void>;
  /**
   * Runs the job's second phase, if `command.finishes` is true. It is called after every member has completed `run`. It
   * may be called repeatedly, and on a node that never called `run`.
   */
  finish?(session: WorkSession, command: JobCommand, note: JobNote): Promise<void>;
  /** Reverts a complete or partial attempt. The indexes named in `kept` are not dropped. */
  undo(session: WorkSession, command: JobCommand, note: JobNote, kept: readonly string[]): Promise<void>;
  /** Called after a failed attempt. Returns the invalid indexes that standalone PostgreSQL would leave behind. */
  invalidIndexesLeft?(session: WorkSession, note: JobNote): Promise<InvalidIndex[]>;
  /** Returns the table to lock against schema changes until all nodes have done the job. */
  readonly tableToLock?: (note: JobNote) => string | undefined;
}
