import type { ControlClient } from '../../postgres/control-client.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { VictimRegistry } from '../../ports/conflicts.ts';
import { actionOf } from './actions.ts';
import { drivesJob, nextStep, type JobFailure } from './core/next-step.ts';
import type { CoordinatedWriter } from './coordinated-writer.ts';
import { withoutTimeouts, type Job } from './job.ts';
import { jobStatements, JobTable } from './job-table.ts';
import type { Readers } from './readers.ts';
import type { ServerObjects } from './server-objects.ts';
import { JobTableLock } from './job-table-lock.ts';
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
  /** Set on a follower. */
  readonly readers: Readers | undefined;
  /** Called when this node has recorded its result for a phase of a job. */
  readonly onPhaseDone: () => void;
  /** Returns the IDs of the jobs that sessions of this node wait for. */
  readonly awaited: () => readonly string[];
  /** Called after each poll with the unfinished jobs, and with the ended jobs that sessions still wait for. */
  readonly onPolled: (jobs: readonly Job[]) => void;
  readonly notice: (job: string, notice: PgError) => void;
  readonly log: Logger;
}

/**
 * Milliseconds between polls while a job is unfinished. Polling is needed to notice that the membership has changed, or
 * that a client has cancelled the job.
 */
const POLL_INTERVAL = 1000;
/** Milliseconds for which the connection stays open when there is no job. */
const IDLE_TIMEOUT = 2000;
/**
 * Milliseconds before retrying a job that was interrupted, or that failed while this node was not a member. Such a
 * failure is not final, because the node's outdated data may have caused it.
 */
const RETRY_DELAY = 1000;
/** Milliseconds after which a member retries a job that failed locally, unless the job has ended by then. */
const FAILURE_RETRY_DELAY = 30_000;

/**
 * Runs the jobs of one database one at a time, in the same order on all nodes. An empty queue does not poll: it is
 * woken once at startup, and whenever a job is submitted.
 */
export class JobQueue {
  readonly #options: JobQueueOptions;
  #running = false;
  #isPollRequested = false;
  readonly #lifecycle = new Lifecycle();
  readonly #idle = this.#lifecycle.timer(() => void this.#disconnect());
  #client: Promise<ControlClient> | undefined;
  #work: Work | undefined;
  #tableLock: { readonly job: string; readonly lock: JobTableLock } | undefined;
  /** The phase whose last attempt has failed, and the time of the next. */
  #retry: (Pick<Job, 'id' | 'goal'> & { readonly at: number }) | undefined;
  #failedAt = -Infinity;

  constructor(options: JobQueueOptions) {
    this.#options = options;
  }

  /** Whether the last attempt at the current phase has failed, and must be repeated. */
  get isFailing(): boolean {
    return this.#retry !== undefined;
  }

  /** Makes the queue read its jobs again. Called when a commit may have changed them. */
  poll(): void {
    this.#isPollRequested = true;
    this.#idle.cancel();
    this.#lifecycle.wake();
    if (this.#running || this.#lifecycle.isStopped()) return;
    this.#running = true;
    void this.#run().finally(() => {
      this.#running = false;
      if (this.#isPollRequested) this.poll();
    });
  }

  async #run(): Promise<void> {
    while (!this.#lifecycle.isStopped()) {
      this.#isPollRequested = false;
      try {
        const [job, hasProgressed] = await this.#advance();
        if (job === undefined) break;
        if (!hasProgressed) await this.#pause();
      } catch (error) {
        // PostgreSQL is unreachable, or this node currently accepts no writes.
        this.#options.log.debug(
          { err: error, database: this.#options.database },
          'could not run the pending jobs; retrying',
        );
        await this.#disconnect();
        await this.#pause();
      }
    }
    // Keep the connection open for a while, because another poll often follows soon.
    if (this.#lifecycle.isStopped()) await this.#disconnect();
    else this.#idle.start(IDLE_TIMEOUT);
  }

  async #pause(): Promise<void> {
    if (!this.#isPollRequested) await this.#lifecycle.sleep(POLL_INTERVAL);
  }

  async #advance(): Promise<[job: Job | undefined, isMoving: boolean]> {
    const table = await this.#table();
    const jobs = await table.listUnfinished(this.#options.awaited());
    this.#options.onPolled(jobs);
    const job = jobs.find(({ ended }) => !ended);
    if (this.#tableLock !== undefined && (this.#tableLock.job !== job?.id || job.goal === 'undo')) this.#unlockTable();
    if (this.#work !== undefined && (this.#work.job !== job?.id || this.#work.goal !== job.goal)) {
      this.#work.stop();
      await this.#work.done.catch(() => undefined); // the job's state is read again in any case
      this.#work = undefined;
    }
    if (this.#retry?.id !== job?.id || this.#retry?.goal !== job?.goal) this.#retry = undefined;
    if (job === undefined) {
      await table.deleteOld();
      return [undefined, false];
    }
    // The first of two phases only lets the members agree, and they may yet refuse the job.
    if (this.#options.readers !== undefined && job.goal === 'do' && job.command.finishes) return [job, false];
    if (!this.#hasReached(job)) {
      this.#begin(job, table);
      return [job, false];
    }
    this.#lockTable(job);
    return [job, await this.#reportOrAdvance(job)];
  }

  /**
   * Whether this node has completed the job's current phase, and so need not run it again.
   *
   * A failed attempt counts as complete only if this node is a member, because only a member can report the failure.
   * Even a member tries again after FAILURE_RETRY_DELAY, in case the other nodes have finished the job without it. The
   * job must then succeed here too, before later commits can be replayed.
   */
  #hasReached({ state, goal }: Job): boolean {
    if (state.goal !== goal) return false;
    if (state.failure === undefined) return true;
    const { members, self } = this.#options;
    return members().has(self) && performance.now() < this.#failedAt + FAILURE_RETRY_DELAY;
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
    // An error means that the connection is already closed, or was never established.
    await client?.then((one) => one.end()).catch(() => undefined);
  }

  #begin(job: Job, table: JobTable): void {
    if (this.#work !== undefined || performance.now() < (this.#retry?.at ?? 0)) return;
    const { connect, registry, server, readers, log, notice, members, self } = this.#options;
    log.info({ job: job.number, statement: job.command.statement, goal: job.goal }, 'starting a job');
    // A node that is no member cannot fail the job, so a timeout would only make it start again for ever.
    const work = new Work(members().has(self) ? job : withoutTimeouts(job), {
      registry,
      server,
      readers,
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
    const { members, self, log, server, database, readers, onPhaseDone } = this.#options;
    try {
      const result = await work.done;
      if (job.command.job.shared === undefined) await server.schemaChanged(database);
      if (result === undefined) return;
      const { failure } = result;
      if (failure !== undefined && !members().has(self)) {
        // On a follower, the job has usually failed on the members too.
        const level = readers?.areOverdue() === false ? 'info' : 'warn';
        log[level]({ job: job.number, failure }, 'a job failed and will be retried: this node is not up to date');
        this.#retryLater(job);
      } else {
        this.#failedAt = performance.now();
        await this.#recordResult(job, failure);
        this.#retry = undefined;
        onPhaseDone();
      }
    } catch (error) {
      log.warn({ err: error, job: job.number }, 'a job was interrupted and will be resumed');
      this.#retryLater(job);
    } finally {
      if (this.#work === work) this.#work = undefined;
      this.poll();
    }
  }

  #retryLater({ id, goal }: Job): void {
    this.#retry = { id, goal, at: performance.now() + RETRY_DELAY };
  }

  /**
   * Stores this node's result for the job's current phase. If that fails, it reconnects and tries once more. The
   * connection may have been lost while the job ran, and losing the result would repeat work that may have taken hours.
   */
  async #recordResult({ id, goal }: Job, failure: JobFailure | undefined): Promise<void> {
    try {
      await (await this.#table()).recordResult(id, goal, failure);
    } catch (error) {
      this.#options.log.debug({ err: error }, 'could not record the result of a job; reconnecting');
      await this.#disconnect();
      await (await this.#table()).recordResult(id, goal, failure);
    }
  }

  #lockTable({ id, goal, command, state }: Job): void {
    if (this.#tableLock !== undefined || goal !== 'do' || state.failure !== undefined || state.note === undefined)
      return;
    const table = actionOf(command).tableToLock?.(state.note);
    const { connect, registry, log } = this.#options;
    if (table !== undefined)
      this.#tableLock = { job: id, lock: new JobTableLock(table, () => connect('job hold'), registry, log) };
  }

  #unlockTable(): void {
    this.#tableLock?.lock.end();
    this.#tableLock = undefined;
  }

  /**
   * Takes the first of these steps that is due, and returns whether it took one:
   *
   * - Reports this node's result to all nodes.
   * - Advances or ends the job, if all members have reported and this node is responsible for the job.
   */
  async #reportOrAdvance(job: Job): Promise<boolean> {
    const { members, self, writer } = this.#options;
    const now = members();
    if (!now.has(self)) return false;
    const { id, goal, reports, state, origin, command } = job;
    const isReported = reports.some((report) => report.node === self && report.goal === goal);
    if (!isReported) {
      await writer.write(jobStatements.report(id, self, goal, state.failure));
      return true;
    }
    if (!drivesJob(self, origin, now)) return false;
    const step = nextStep({ goal, origin, reports, finishes: command.finishes, undoable: command.undoable }, now);
    if (step.type === 'wait') return false;
    await writer.write(
      step.type === 'lead'
        ? jobStatements.lead(id, goal, step.to, step.outcome)
        : jobStatements.end(id, goal, step.outcome),
    );
    return true;
  }

  async stop(): Promise<void> {
    this.#lifecycle.stop();
    this.#unlockTable();
    this.#work?.stop();
    await this.#work?.done.catch(() => undefined); // the proxy cleans up the partial work at its next start
    await this.#disconnect();
  }
}
