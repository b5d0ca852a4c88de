import type { ControlClient } from '../postgres/control-client.ts';
import type { PgError } from '../runtime/errors.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { VictimRegistry } from '../ports/conflicts.ts';
import { actionOf } from './actions.ts';
import { leads, nextStep, type JobFailure } from './core/next-step.ts';
import type { CoordinatedWriter } from './coordinated-writer.ts';
import type { Job } from './job.ts';
import { changes, JobTable } from './job-table.ts';
import type { ServerObjects } from './server-objects.ts';
import { TableHold } from './table-hold.ts';
import { Work } from './work.ts';

export interface JobQueueOptions {
  readonly name: string;
  readonly database: string;
  readonly server: ServerObjects;
  readonly self: NodeId;
  readonly connect: (purpose: string, job?: Job) => ControlClient;
  readonly writer: CoordinatedWriter;
  readonly registry: VictimRegistry;
  readonly members: () => ReadonlySet<NodeId>;
  /** Jobs that sessions of this node wait for. */
  readonly awaited: () => readonly string[];
  /** What there is; jobs that sessions wait for are there when they have ended, too. */
  readonly looked: (jobs: readonly Job[]) => void;
  readonly notice: (job: string, notice: PgError) => void;
  readonly log: Logger;
}

/** Milliseconds after which it looks again though nothing was heard; members come and go, and a client may cancel. */
const LOOK_EVERY = 1000;
/** Milliseconds for which the connection is kept when there is no job. */
const IDLE = 2000;
/**
 * Milliseconds before a node that is no member tries again what failed: its data are not up to date, which may be why.
 */
const RETRY = 1000;
/** Milliseconds for which a failure is not put to the test again. */
const FAILURE_STANDS = 30_000;

/**
 * Works off one database's jobs, one after the other, in the order that they have on all nodes. Costs nothing while
 * there are none: it is woken when one is ordered, and once at the start.
 */
export class JobQueue {
  readonly #options: JobQueueOptions;
  #running = false;
  #again = false;
  #stopped = false;
  #wake: (() => void) | undefined;
  #client: Promise<ControlClient> | undefined;
  #work: Work | undefined;
  #hold: { readonly job: string; readonly lock: TableHold } | undefined;
  #idle: NodeJS.Timeout | undefined;
  #retryAt = 0;
  #failedAt = -Infinity;

  constructor(options: JobQueueOptions) {
    this.#options = options;
  }

  /** Something about jobs was committed here, or may have been. */
  look(): void {
    this.#again = true;
    clearTimeout(this.#idle);
    this.#wake?.();
    if (this.#running || this.#stopped) return;
    this.#running = true;
    void this.#run().finally(() => {
      this.#running = false;
      if (this.#again) this.look();
    });
  }

  async #run(): Promise<void> {
    while (!this.#isStopped) {
      this.#again = false;
      try {
        const [job, isMoving] = await this.#advance();
        if (job === undefined) break;
        if (!isMoving) await this.#pause();
      } catch (error) {
        // PostgreSQL is gone, or this node takes no writes now.
        this.#options.log.debug(
          { err: error, database: this.#options.database },
          'could not run the pending jobs; retrying',
        );
        await this.#disconnect();
        await this.#pause();
      }
    }
    // The next look often comes soon, with what follows from this one.
    if (this.#stopped) await this.#disconnect();
    else this.#idle = setTimeout(() => void this.#disconnect(), IDLE);
  }

  /** Asked anew after each step: the compiler takes the field for what it was before. */
  get #isStopped(): boolean {
    return this.#stopped;
  }

  #pause(): Promise<void> {
    if (this.#again || this.#stopped) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, LOOK_EVERY);
      this.#wake = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }

  async #advance(): Promise<[job: Job | undefined, isMoving: boolean]> {
    const table = await this.#table();
    const jobs = await table.open(this.#options.awaited());
    this.#options.looked(jobs);
    const job = jobs.find(({ ended }) => !ended);
    if (this.#hold !== undefined && (this.#hold.job !== job?.id || job.goal === 'undo')) this.#letGo();
    if (this.#work !== undefined && (this.#work.job !== job?.id || this.#work.goal !== job.goal)) {
      this.#work.stop();
      await this.#work.done.catch(() => undefined); // looked at anew either way
      this.#work = undefined;
    }
    if (job === undefined) {
      await table.forgetOld();
      return [undefined, false];
    }
    if (!this.#hasReached(job)) {
      this.#begin(job, table);
      return [job, false];
    }
    this.#holdTable(job);
    return [job, await this.#lead(job)];
  }

  /**
   * A failure counts where this node has a say. One that was no member when the others came to the end must get there
   * as well, as their log goes on only behind that; it can't be told from one whose failure is still to be judged, so
   * the latter tries again, too, now and then.
   */
  #hasReached({ state, goal }: Job): boolean {
    if (state.goal !== goal) return false;
    if (state.failure === undefined) return true;
    const { members, self } = this.#options;
    return members().has(self) && performance.now() < this.#failedAt + FAILURE_STANDS;
  }

  async #table(): Promise<JobTable> {
    this.#client ??= this.#connect();
    return new JobTable(await this.#client, this.#options.name);
  }

  async #connect(): Promise<ControlClient> {
    const client = this.#options.connect('jobs');
    await client.connect();
    return client;
  }

  async #disconnect(): Promise<void> {
    const client = this.#client;
    this.#client = undefined;
    // It is gone already, or never was there.
    await client?.then((one) => one.end()).catch(() => undefined);
  }

  #begin(job: Job, table: JobTable): void {
    if (this.#work !== undefined || performance.now() < this.#retryAt) return;
    const { connect, registry, server, log, notice, self } = this.#options;
    log.info({ job: job.number, statement: job.command.statement, goal: job.goal }, 'a job begins');
    const work = new Work(job, {
      registry,
      server,
      table,
      log,
      connect: () => connect('job', job),
      notice: (message) => {
        if (job.origin === self) notice(job.id, message);
      },
    });
    this.#work = work;
    void this.#finish(job, work);
  }

  async #finish(job: Job, work: Work): Promise<void> {
    const { members, self, log, server, database } = this.#options;
    try {
      const result = await work.done;
      if (job.command.job.shared === undefined) await server.schemaChanged(database);
      if (result === undefined) return;
      const { failure } = result;
      if (failure !== undefined && !members().has(self)) {
        log.warn({ job: job.number, failure }, 'a job failed and will be retried: this node is not up to date');
        this.#retryAt = performance.now() + RETRY;
      } else {
        this.#failedAt = performance.now();
        await this.#noteDown(job, failure);
      }
    } catch (error) {
      log.warn({ err: error, job: job.number }, 'a job was interrupted and will be resumed');
      this.#retryAt = performance.now() + RETRY;
    } finally {
      if (this.#work === work) this.#work = undefined;
      this.look();
    }
  }

  /** The connection from the beginning may have been lost meanwhile: what took hours is not done again for that. */
  async #noteDown({ id, goal }: Job, failure: JobFailure | undefined): Promise<void> {
    try {
      await (await this.#table()).reached(id, goal, failure);
    } catch (error) {
      this.#options.log.debug({ err: error }, 'recording the end of a job over another connection');
      await this.#disconnect();
      await (await this.#table()).reached(id, goal, failure);
    }
  }

  #holdTable({ id, goal, command, state }: Job): void {
    if (this.#hold !== undefined || goal !== 'do' || state.failure !== undefined || state.note === undefined) return;
    const table = actionOf(command).holds?.(state.note);
    const { connect, registry, log } = this.#options;
    if (table !== undefined)
      this.#hold = { job: id, lock: new TableHold(table, () => connect('job hold'), registry, log) };
  }

  #letGo(): void {
    this.#hold?.lock.end();
    this.#hold = undefined;
  }

  /** Says what this node has come to, and where it is this node's to do, what follows. True: something was written. */
  async #lead(job: Job): Promise<boolean> {
    const { members, self, writer } = this.#options;
    const now = members();
    if (!now.has(self)) return false;
    const { id, goal, reports, state, origin, command } = job;
    const isSaid = reports.some((report) => report.node === self && report.goal === goal);
    if (!isSaid) {
      await writer.write(changes.report(id, self, goal, state.failure));
      return true;
    }
    if (!leads(self, origin, now)) return false;
    const step = nextStep({ goal, origin, reports, finishes: command.finishes, undoable: command.undoable }, now);
    if (step.type === 'wait') return false;
    await writer.write(
      step.type === 'lead' ? changes.lead(id, goal, step.to, step.outcome) : changes.end(id, goal, step.outcome),
    );
    return true;
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    clearTimeout(this.#idle);
    this.#wake?.();
    this.#letGo();
    this.#work?.stop();
    await this.#work?.done.catch(() => undefined); // what is left of it is cleared away when the proxy runs again
    await this.#disconnect();
  }
}
