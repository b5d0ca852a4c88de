import type { ControlClient } from '../../postgres/control-client.ts';
import { asPgError } from '../../postgres/errors.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { VictimRegistry } from '../../ports/conflicts.ts';
import { actionOf } from './actions.ts';
import type { InvalidIndex, JobFailure, JobGoal } from './core/next-step.ts';
import { invalidate, ensureInvalidIndex } from './invalid-indexes.ts';
import { isInterruption, toFailure, type Job, type JobNote } from './job.ts';
import type { JobTable } from './job-table.ts';
import { abortOverdueReaders, type Readers } from './readers.ts';
import type { ServerObjects } from './server-objects.ts';
import { WorkSession } from './work-session.ts';

export interface WorkOptions {
  readonly connect: () => ControlClient;
  readonly registry: VictimRegistry;
  readonly server: ServerObjects;
  readonly readers: Readers | undefined;
  readonly table: JobTable;
  readonly notice: (notice: PgError) => void;
  readonly log: Logger;
}

/** Milliseconds between attempts, for example after a conflict with a replay or a deadlock. */
const RETRY_DELAY = 100;
/** How many times a job is retried after a deadlock with local clients, before it fails. */
const MAX_DEADLOCKS = 20;

const DUPLICATE = '42P07';

/**
 * SQLSTATEs of transient errors: deadlock, lock timeout, cancellation and insufficient resources. A job that cannot be
 * undone is always retried after these.
 */
const TRANSIENT_ERRORS = /^(?:40P01|55P03|57014|53)/;
/** Whether the error means that the connection was lost or the server has shut down. */
const isConnectionLost = ({ sqlstate }: PgError): boolean => /^(?:08|57P)/.test(sqlstate);

const namesOf = (indexes: readonly InvalidIndex[]): string[] => indexes.map(({ name }) => name);

/** Executes one phase of a job on this node, and retries until the phase succeeds or fails permanently. */
export class Work {
  readonly job: string;
  readonly goal: JobGoal;
  /** Resolves with the result, or with undefined after `stop`. Rejects if the connection to PostgreSQL is lost. */
  readonly done: Promise<{ readonly failure: JobFailure | undefined } | undefined>;
  readonly #options: WorkOptions;
  #session: WorkSession | undefined;
  #note: JobNote | undefined;
  readonly #lifecycle = new Lifecycle();
  /** Whether the last attempt was cancelled because it blocked a replay. */
  #lostConflict = false;
  /** The invalid indexes that the last attempt has left behind. */
  #invalidIndexes: readonly InvalidIndex[] = [];

  constructor(job: Job, options: WorkOptions) {
    this.#options = options;
    this.job = job.id;
    this.goal = job.goal;
    this.#note = job.state.note;
    this.done = this.#run(job);
    if (options.readers !== undefined) void abortOverdueReaders(options.readers, this, options.log);
  }

  /** The process ID of the backend, while an attempt runs. */
  get pid(): number | undefined {
    return this.#session?.pid;
  }

  /** Cancels the work, because the job has moved to another phase or the job queue is stopping. */
  stop(): void {
    this.#lifecycle.stop();
    if (this.#session !== undefined) this.#session.isStopped = true;
    void this.#session?.cancel();
  }

  async #run(job: Job): Promise<{ readonly failure: JobFailure | undefined } | undefined> {
    let deadlocks = 0;
    for (let isRetry = job.state.note !== undefined; !this.#lifecycle.isStopped(); isRetry = true) {
      const error = await this.#attempt(job, isRetry);
      if (error === undefined) return { failure: undefined };
      if (isConnectionLost(error)) throw error;
      if (error.sqlstate === '40P01') deadlocks += 1;
      const mustBeDone = job.goal === 'undo' || (!job.command.undoable && TRANSIENT_ERRORS.test(error.sqlstate));
      // After `stop`, the error is not reported, because the cancellation may have caused it. The loop just ends.
      if (
        !this.#lifecycle.isStopped() &&
        !mustBeDone &&
        !this.#lostConflict &&
        (error.sqlstate !== '40P01' || deadlocks > MAX_DEADLOCKS)
      )
        return {
          failure: { ...toFailure(error), ...(this.#invalidIndexes.length > 0 && { left: this.#invalidIndexes }) },
        };
      this.#options.log.info({ job: job.number, reason: error.message }, 'retrying a job');
      await this.#lifecycle.sleep(RETRY_DELAY);
    }
    return undefined;
  }

  async #attempt(job: Job, isRetry: boolean): Promise<PgError | undefined> {
    const { connect, registry, server, readers, notice } = this.#options;
    const { command } = job;
    this.#invalidIndexes = [];
    let session: WorkSession;
    try {
      session = await WorkSession.open({ connect, registry, server, readers, command, notice });
    } catch (error) {
      return asPgError(error);
    }
    this.#session = session;
    session.isStopped = this.#lifecycle.isStopped();
    try {
      if (job.goal !== 'undo') return await this.#do(session, job, isRetry);
      const left = job.outcome?.left ?? [];
      // `#note` is saved before the first attempt. Without it, the job never began here and there is nothing to undo.
      if (this.#note !== undefined) await actionOf(command).undo(session, command, this.#note, namesOf(left));
      for (const index of left) await ensureInvalidIndex(session, index);
      return undefined;
    } catch (error) {
      return asPgError(error);
    } finally {
      this.#lostConflict = session.lostConflict;
      this.#session = undefined;
      await session.close();
    }
  }

  async #do(session: WorkSession, { id, command, goal }: Job, isRetry: boolean): Promise<PgError | undefined> {
    const { table } = this.#options;
    const action = actionOf(command);
    if (this.#note === undefined) {
      const note = await action.note(session, command);
      await table.saveNote(id, note);
      this.#note = note;
    }
    try {
      if (goal === 'finish') await action.finish?.(session, command, this.#note);
      else await action.run(session, command, this.#note, isRetry);
      return undefined;
    } catch (error) {
      const failure = asPgError(error);
      if (isConnectionLost(failure)) return failure;
      // Leave the cleanup to the phase `undo`. Here it would wait for the same blocker, and delay the client's error.
      if (isInterruption(failure) && command.job.shared === undefined && !session.lostConflict) return failure;
      // Another session took the index's name first. Forget the name, so that `undo` does not drop that session's
      // index.
      if (failure.sqlstate === DUPLICATE) await table.saveNote(id, (this.#note = { ...this.#note, index: null }));
      // After a transient error, drop the invalid index, because it would make a retry of the statement fail.
      const keeps = command.keepsInvalid === true && !TRANSIENT_ERRORS.test(failure.sqlstate);
      const left = (keeps ? await action.invalidIndexesLeft?.(session, this.#note) : undefined) ?? [];
      await action.undo(session, command, this.#note, namesOf(left));
      // PostgreSQL may still update these invalid indexes on writes. Stop that at once, because a unique index could
      // reject rows that the other nodes accept.
      for (const name of namesOf(left)) await invalidate(session, name);
      this.#invalidIndexes = left;
      return failure;
    }
  }
}
