import type { InvalidIndex } from './core/next-step.ts';
import type { JobCommand, JobNote } from './job.ts';
import type { WorkSession } from './work-session.ts';

/** How a node does one kind of job, so that it can be cut off anywhere and begun again. */
export interface Action {
  /** What is to be known of before the first attempt. */
  note(session: WorkSession, command: JobCommand): Promise<JobNote>;
  /** `again`: an earlier attempt was cut off, or gave way. */
  run(session: WorkSession, command: JobCommand, note: JobNote, again: boolean): Promise<void>;
  /**
   * What is done when every node has run it, where the command `finishes`. May be called again, and after `run` was
   * not.
   */
  finish?(session: WorkSession, command: JobCommand, note: JobNote): Promise<void>;
  /** Removes what an attempt has made, done or half done; but for the indexes named in `kept`. */
  undo(session: WorkSession, command: JobCommand, note: JobNote, kept: readonly string[]): Promise<void>;
  /** What an attempt that has just failed would leave behind on one server. */
  left?(session: WorkSession, note: JobNote): Promise<InvalidIndex[]>;
  /** A table that nobody may change until all nodes have come as far. */
  readonly holds?: (note: JobNote) => string | undefined;
}
