import type { DdlMessages } from '../../catalog/ddl-message.ts';
import { ControlClient } from '../../postgres/control-client.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Gid, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { Commits } from '../../ports/commits.ts';
import type { VictimRegistry } from '../../ports/conflicts.ts';
import type { AnnouncedDdl, ClusterJobs, JobWait } from '../../ports/schema.ts';
import { newKey } from '../../replication/databases/known-databases.ts';
import { toMilliseconds } from '../../session/wait.ts';
import { isServerWide } from '../../sql/jobs/databases.ts';
import type { JobStatement } from '../../sql/jobs/jobs.ts';
import type { ConnectionOptions } from '../../postgres/connection.ts';
import type { JobFailure } from './core/next-step.ts';
import { CoordinatedWriter } from './coordinated-writer.ts';
import { checkDetach } from './detach.ts';
import { nameIndex } from './index-name.ts';
import type { Run } from './index-trial.ts';
import { isInterruption, type Job, type JobCommand } from './job.ts';
import { JobQueue, type JobQueueOptions } from './job-queue.ts';
import { jobStatements } from './job-table.ts';
import type { ServerObjects } from './server-objects.ts';
import { databasesBlockedBy, prepareSharedJob } from './shared-jobs.ts';

export interface JobCenterOptions extends Pick<JobQueueOptions, 'readers' | 'onPhaseDone'> {
  readonly self: NodeId;
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  readonly objects: ServerObjects;
  /** The key of the first database, which stores the jobs that concern the whole server. */
  readonly firstDatabase: string;
  /** Returns the current name of a database, given its key in the decision log. */
  readonly nameOf: (database: string) => string;
  readonly commits: Pick<Commits, 'refusal' | 'allocate' | 'begin'>;
  readonly messages: Pick<DdlMessages, 'encode'>;
  readonly registry: VictimRegistry;
  readonly members: () => ReadonlySet<NodeId>;
  readonly log: Logger;
}

/** The progress of an unfinished job, as this node knows it. */
export interface JobStatus {
  readonly database: string;
  readonly number: number;
  readonly statement: string;
  /** The node on which the client ran the statement. */
  readonly origin: number;
  /** The current phase: `do`, `finish`, or `undo` after a failure. */
  readonly goal: string;
  /** The nodes that have completed the current phase, each with its error if it failed. */
  readonly nodes: readonly { readonly node: number; readonly error: string | null }[];
}

/** The name of the queue for server-wide jobs. It cannot collide with a database, whose name is never empty. */
const SERVER_QUEUE = '';

const CANCELLED: JobFailure = { sqlstate: '57014', message: 'canceling statement due to user request' };
const NOT_CANCELLED = new PgError('01000', 'could not cancel the statement on all nodes', {
  severity: 'WARNING',
  hint: 'Cancel it again when this node accepts writes.',
});
const TIMED_OUT: JobFailure = { sqlstate: '57014', message: 'canceling statement due to statement timeout' };

/**
 * The milliseconds that a job may last however short its statement_timeout is, to allow for the commits that coordinate
 * it. Each node also applies the exact timeout to its own statement.
 */
const SHORTEST_DEADLINE = 1000;
/**
 * The milliseconds for which the client of an interrupted job waits for the cleanup. Dropping a partly built index can
 * take much longer, because it waits for the transaction that blocked the build.
 */
const CLEANUP_WAIT = 500;
const STILL_RUNNING = 'The statement has started on the nodes and cannot be undone, so it runs to completion.';
const STILL_UNDOING = 'The nodes undo the statement in the background, as soon as no transaction or job blocks them.';

/** The handle through which a client's session receives a job's notices and result, or cancels the job. */
export class JobWaiter implements JobWait {
  readonly #wake: () => void;
  readonly #cancel: () => void;
  #notices: PgError[] = [];
  readonly #timers: NodeJS.Timeout[] = [];
  result: JobWait['result'];

  constructor(wake: () => void, cancel: () => void) {
    this.#wake = wake;
    this.#cancel = cancel;
  }

  takeNotices(): readonly PgError[] {
    return this.#notices.splice(0);
  }

  notice(notice: PgError): void {
    this.#notices.push(notice);
    this.#wake();
  }

  /** Calls `action` after a delay, unless the client has its result by then. */
  after(milliseconds: number, action: () => void): void {
    this.#timers.push(setTimeout(action, milliseconds).unref());
  }

  finish(error: PgError | undefined): void {
    for (const timer of this.#timers.splice(0)) clearTimeout(timer);
    this.result ??= { error };
    this.#wake();
  }

  cancel(): void {
    this.#cancel();
  }
}

/**
 * Submits jobs for this node's sessions, and owns a job queue for each database. A job is a statement that cannot run
 * in a transaction block, such as CREATE INDEX CONCURRENTLY, and that every node therefore executes itself.
 */
export class JobCenter implements ClusterJobs {
  readonly #options: JobCenterOptions;
  readonly #queues = new Map<string, JobQueue>();
  readonly #writers = new Map<string, CoordinatedWriter>();
  readonly #waiting = new Map<
    string,
    { readonly database: string; readonly clientDatabase: string; readonly wait: JobWaiter; isSubmitted: boolean }
  >();
  readonly #known = new Map<string, readonly Job[]>();

  constructor(options: JobCenterOptions) {
    this.#options = options;
  }

  /** Checks a database for jobs. Called when the database is opened, and after a commit that changed its jobs. */
  poll(database: string): void {
    this.#queue(database).poll();
    if (database === this.#options.firstDatabase) this.#queue(SERVER_QUEUE).poll();
  }

  /** Stops the database's queue and closes its connections. The next `poll` starts the queue again. */
  async leave(database: string): Promise<void> {
    const queue = this.#queues.get(database);
    this.#queues.delete(database);
    this.#known.delete(database);
    await queue?.stop();
    this.#writers.get(database)?.close();
    this.#writers.delete(database);
  }

  submit(database: string, job: JobStatement, as: AnnouncedDdl, wake: () => void): JobWait {
    const queue = isServerWide(job) ? SERVER_QUEUE : database;
    const id = this.#options.commits.allocate(this.#storageDatabaseOf(queue));
    const wait = new JobWaiter(wake, () => void this.#cancel(queue, id, job, CANCELLED));
    const timeout = toMilliseconds(as.settings['statement_timeout']);
    if (timeout > 0)
      wait.after(Math.max(timeout, SHORTEST_DEADLINE), () => void this.#cancel(queue, id, job, TIMED_OUT));
    void this.#submit(id, queue, database, { ...as, ...this.#prepare(database, id, job, wait) }, wait);
    return wait;
  }

  /** Runs one of the proxy's own statements in the first database of every node. */
  writeOnAllNodes(sql: string): Promise<void> {
    return this.#writer(SERVER_QUEUE).write(sql);
  }

  /**
   * Determines how a new job will run, such as whether it has a second phase and whether it can be undone. It also
   * validates a job on a database or tablespace, and passes any error to the client through `wait`.
   */
  #prepare(
    database: string,
    id: Gid,
    job: JobStatement,
    wait: JobWaiter,
  ): Pick<JobCommand, 'job' | 'finishes' | 'undoable' | 'keepsInvalid'> {
    const { objects, nameOf } = this.#options;
    const undoable = isUndoable(job);
    if (job.shared === undefined) return { job, finishes: false, undoable, keepsInvalid: true };
    const { refusal, finishes } = prepareSharedJob(job, nameOf(database), objects);
    if (refusal !== undefined) wait.finish(refusal);
    return { job: { ...job, shared: { ...job.shared, key: newKey(job.shared.name, id) } }, finishes, undoable };
  }

  /** Returns the key of the database that stores the jobs of a queue. */
  #storageDatabaseOf(queue: string): string {
    return queue === SERVER_QUEUE ? this.#options.firstDatabase : queue;
  }

  /**
   * Returns the key of the database in which to run a job. On its origin, DROP TABLESPACE runs in the client's
   * database, because PostgreSQL's error names only the dependent objects of the current database.
   */
  #executionDatabaseOf(queue: string, job: Job | undefined): string {
    const drops = job?.goal === 'do' && job.command.job.action === 'drop-tablespace';
    return (drops ? this.#waiting.get(job.id)?.clientDatabase : undefined) ?? this.#storageDatabaseOf(queue);
  }

  async #submit(id: Gid, database: string, clientDatabase: string, order: JobCommand, wait: JobWaiter): Promise<void> {
    if (hasResult(wait)) return;
    const { job } = order;
    const waiting = { database, clientDatabase, wait, isSubmitted: false };
    this.#waiting.set(id, waiting);
    try {
      if (job.action === 'detach-partition') await this.#inspect(database, (run) => checkDetach(run, job, order));
      const named =
        job.action === 'create-index' && job.name === undefined
          ? await this.#inspect(database, (run) => nameIndex(run, job, order))
          : { job, statement: order.statement };
      if (hasResult(wait)) return;
      waiting.isSubmitted = true;
      await this.#writer(database).write(jobStatements.order(id, database, this.#options.self, { ...order, ...named }));
      this.#queue(database).poll();
    } catch (error) {
      this.#waiting.delete(id);
      wait.finish(error instanceof PgError ? error : new PgError('XX000', (error as Error).message));
    }
  }

  async #inspect<T>(database: string, work: (run: Run) => Promise<T>): Promise<T> {
    const client = this.#connect(database, 'jobs');
    try {
      await client.connect();
      return await work(async (sql, values) => (await client.ask<never>(sql, values)).rows);
    } finally {
      await client.end().catch(() => undefined); // the connection is already closed
    }
  }

  /** Handles a cancel request or a timeout. A submitted job that cannot be undone continues without its client. */
  async #cancel(database: string, id: string, job: JobStatement, reason: JobFailure): Promise<void> {
    const waiting = this.#waiting.get(id);
    if (waiting === undefined) return;
    if (!waiting.isSubmitted) {
      this.#waiting.delete(id);
      waiting.wait.finish(toError(reason));
      return;
    }
    try {
      if (isUndoable(job)) await this.#writer(database).write(jobStatements.lead(id, 'do', 'undo', reason));
      else {
        const outcome = { ...reason, detail: STILL_RUNNING };
        // The recorded outcome makes the nodes refuse to replace the index, which the job drops by name.
        if (job.action === 'drop-index')
          await this.#writer(database).write(jobStatements.lead(id, 'do', 'do', outcome));
        this.#waiting.delete(id);
        waiting.wait.finish(toError(outcome));
      }
      this.#queue(database).poll();
    } catch (error) {
      this.#options.log.warn({ err: error, database }, 'could not cancel a job');
      waiting.wait.notice(NOT_CANCELLED);
    }
  }

  #onPolled(database: string, jobs: readonly Job[]): void {
    const current = jobs.find(({ ended }) => !ended);
    if (database === SERVER_QUEUE) this.#options.objects.blockClients(databasesBlockedBy(current));
    this.#known.set(
      database,
      jobs.filter(({ ended }) => !ended),
    );
    // multimaster.refuse_beside_cleanup() runs during replay, so it needs a second member.
    const isGuarded = (): boolean => this.#options.members().size > 1;
    for (const { id, ended, outcome, command, goal } of jobs) {
      const wait = this.#waiting.get(id)?.wait;
      if (wait === undefined) continue;
      const finish = (failure: JobFailure | undefined): void => {
        this.#waiting.delete(id);
        wait.finish(failure && toError(failure));
      };
      // A client must not go on to use an object that the cleanup will drop or change. A job that was cancelled behind
      // an unfinished job has begun on no node, and so has no cleanup.
      const mayLeave = goal === 'undo' && (id !== current?.id || (command.job.shared === undefined && isGuarded()));
      if (ended) finish(outcome);
      else if (mayLeave && outcome !== undefined && isInterruption(outcome))
        wait.after(CLEANUP_WAIT, () => finish({ ...outcome, detail: STILL_UNDOING }));
    }
  }

  /** Whether this node has failed at a job that it must complete. */
  get isFailing(): boolean {
    return this.#queues.values().some((queue) => queue.isFailing);
  }

  get status(): readonly JobStatus[] {
    return [...this.#known].flatMap(([database, jobs]) =>
      jobs.map(({ number, command, origin, goal, reports }) => ({
        database: command.job.shared?.name ?? this.#options.nameOf(database),
        number,
        statement: command.statement,
        origin,
        goal,
        nodes: reports
          .filter((report) => report.goal === goal)
          .map(({ node, failure }) => ({ node, error: failure?.message ?? null })),
      })),
    );
  }

  #connect(database: string, purpose: string): ControlClient {
    const { server, nameOf } = this.#options;
    return new ControlClient({ ...server, database: nameOf(database), applicationName: `pgmm ${purpose}` });
  }

  #writer(queue: string): CoordinatedWriter {
    const database = this.#storageDatabaseOf(queue);
    let writer = this.#writers.get(database);
    if (writer === undefined) {
      writer = new CoordinatedWriter(database, this.#options);
      this.#writers.set(database, writer);
    }
    return writer;
  }

  #queue(database: string): JobQueue {
    let queue = this.#queues.get(database);
    if (queue === undefined) {
      const { self, registry, members, readers, onPhaseDone, log, objects: server } = this.#options;
      queue = new JobQueue({
        name: database,
        database,
        self,
        registry,
        server,
        members,
        readers,
        onPhaseDone,
        log,
        writer: this.#writer(database),
        connect: (purpose, job) => this.#connect(this.#executionDatabaseOf(database, job), purpose),
        awaited: () => [...this.#waiting].filter(([, one]) => one.database === database).map(([id]) => id),
        onPolled: (jobs) => this.#onPolled(database, jobs),
        notice: (id, notice) => this.#waiting.get(id)?.wait.notice(notice),
      });
      this.#queues.set(database, queue);
    }
    return queue;
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#queues.values()].map((queue) => queue.stop()));
    for (const writer of this.#writers.values()) writer.close();
  }
}

const isUndoable = ({ action }: JobStatement): boolean =>
  action !== 'drop-index' && action !== 'detach-partition' && action !== 'drop-database';

function toError({ sqlstate, message, detail, hint, fields, position, node }: JobFailure): PgError {
  const from = node === undefined ? undefined : `This error was reported by node ${node}.`;
  return new PgError(sqlstate, message, {
    detail: [detail, from].filter((part) => part !== undefined).join(' ') || undefined,
    hint,
    position,
    fields: fields ?? {},
  });
}

/** Whether the client already has a result, for example because it has cancelled the statement. */
const hasResult = ({ result }: JobWait): boolean => result !== undefined;
