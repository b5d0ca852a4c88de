import type { ControlClient } from '../postgres/control-client.ts';
import { asPgError } from '../postgres/errors.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Logger } from '../runtime/log.ts';
import type { VictimRegistry } from '../ports/conflicts.ts';
import { actionOf } from './actions.ts';
import type { InvalidIndex, JobFailure, JobGoal } from './core/next-step.ts';
import { invalidate, leaveInvalid } from './invalid-indexes.ts';
import { toFailure, type Job, type JobNote } from './job.ts';
import type { JobTable } from './job-table.ts';
import type { ServerObjects } from './server-objects.ts';
import { WorkSession } from './work-session.ts';

export interface WorkOptions {
  readonly connect: () => ControlClient;
  readonly registry: VictimRegistry;
  readonly server: ServerObjects;
  readonly table: JobTable;
  readonly notice: (notice: PgError) => void;
  readonly log: Logger;
}

/** Milliseconds before it is tried again after it gave way or lost a deadlock. */
const PAUSE = 100;
/** Deadlocks with clients of this node that it loses before it gives up. */
const DEADLOCKS = 20;

const DUPLICATE = '42P07';

const pause = (milliseconds: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** What a job that can't be taken back is tried again after: nothing but its moment was wrong. */
const PASSES = /^(?:40P01|55P03|57014|53)/;
/** The connection, or the whole server, is gone. */
const isLost = ({ sqlstate }: PgError): boolean => /^(?:08|57P)/.test(sqlstate);

const namesOf = (indexes: readonly InvalidIndex[]): string[] => indexes.map(({ name }) => name);

/** One node's work for one goal of a job, until that is reached. */
export class Work {
  readonly job: string;
  readonly goal: JobGoal;
  /** Resolves when it is over; rejects when PostgreSQL is gone. Undefined: stopped. */
  readonly done: Promise<{ readonly failure: JobFailure | undefined } | undefined>;
  readonly #options: WorkOptions;
  #session: WorkSession | undefined;
  #note: JobNote | undefined;
  #stopped = false;
  /** The last attempt ended as a replay needed what it had locked. */
  #gaveWay = false;
  /** What the last attempt has left behind. */
  #left: readonly InvalidIndex[] = [];

  constructor(job: Job, options: WorkOptions) {
    this.#options = options;
    this.job = job.id;
    this.goal = job.goal;
    this.#note = job.state.note;
    this.done = this.#run(job);
  }

  /** Its backend, while a statement runs. */
  get pid(): number | undefined {
    return this.#session?.pid;
  }

  /** Another goal has taken the place of this one. */
  stop(): void {
    this.#stopped = true;
    if (this.#session !== undefined) this.#session.isStopped = true;
    void this.#session?.cancel();
  }

  async #run(job: Job): Promise<{ readonly failure: JobFailure | undefined } | undefined> {
    let deadlocks = 0;
    for (let again = job.state.note !== undefined; !this.#isStopped; again = true) {
      const error = await this.#attempt(job, again);
      if (error === undefined) return { failure: undefined };
      if (isLost(error)) throw error;
      if (error.sqlstate === '40P01') deadlocks += 1;
      const mustBeDone = job.goal === 'undo' || (!job.command.undoable && PASSES.test(error.sqlstate));
      // Cancelled by `stop`: the loop ends.
      if (!this.#stopped && !mustBeDone && !this.#gaveWay && (error.sqlstate !== '40P01' || deadlocks > DEADLOCKS))
        return { failure: { ...toFailure(error), ...(this.#left.length > 0 && { left: this.#left }) } };
      this.#options.log.info({ job: job.number, reason: error.message }, 'retrying a job');
      await pause(PAUSE);
    }
    return undefined;
  }

  /** Asked anew after each step: the compiler takes the field for what it was before. */
  get #isStopped(): boolean {
    return this.#stopped;
  }

  async #attempt(job: Job, again: boolean): Promise<PgError | undefined> {
    const { connect, registry, server, notice } = this.#options;
    const { command } = job;
    this.#left = [];
    let session: WorkSession;
    try {
      session = await WorkSession.open({ connect, registry, server, command, notice });
    } catch (error) {
      return asPgError(error);
    }
    this.#session = session;
    try {
      if (job.goal !== 'undo') return await this.#do(session, job, again);
      const left = job.outcome?.left ?? [];
      // Without a note it was never begun here.
      if (this.#note !== undefined) await actionOf(command).undo(session, command, this.#note, namesOf(left));
      for (const index of left) await leaveInvalid(session, index);
      return undefined;
    } catch (error) {
      return asPgError(error);
    } finally {
      this.#gaveWay = session.gaveWay;
      this.#session = undefined;
      await session.close();
    }
  }

  async #do(session: WorkSession, { id, command, goal }: Job, again: boolean): Promise<PgError | undefined> {
    const { table } = this.#options;
    const action = actionOf(command);
    if (this.#note === undefined) {
      const note = await action.note(session, command);
      await table.begin(id, note);
      this.#note = note;
    }
    try {
      if (goal === 'finish') await action.finish?.(session, command, this.#note);
      else await action.run(session, command, this.#note, again);
      return undefined;
    } catch (error) {
      const failure = asPgError(error);
      if (isLost(failure)) return failure;
      // Somebody else was quicker: what bears the name is theirs.
      if (failure.sqlstate === DUPLICATE) await table.begin(id, (this.#note = { ...this.#note, index: null }));
      // What failed by its moment is best run again as it is, which a leftover would be in the way of.
      const keeps = command.keepsInvalid === true && !PASSES.test(failure.sqlstate);
      const left = (keeps ? await action.left?.(session, this.#note) : undefined) ?? [];
      await action.undo(session, command, this.#note, namesOf(left));
      // At once: a unique one might refuse rows that the other nodes take.
      for (const name of namesOf(left)) await invalidate(session, name);
      this.#left = left;
      return failure;
    }
  }
}
