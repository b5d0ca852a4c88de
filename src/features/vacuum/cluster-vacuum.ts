import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { toPgError } from '../../cluster/error-reports.ts';
import type { ActivityAnswer } from '../../cluster/messages.ts';
import type { AnnouncedDdl, JobWait } from '../../ports/schema.ts';
import { asPgError } from '../../postgres/errors.ts';
import { PgError } from '../../runtime/errors.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { JobStatement } from '../../sql/jobs/jobs.ts';
import { JobWaiter } from '../jobs/job-center.ts';
import { isInterruption } from '../jobs/job.ts';
import { VACUUM_COMMAND, VACUUM_PROGRESS, type VacuumCommand } from './command.ts';

/** The milliseconds for which a member may be silent, before the statement ends without it. */
const LONGEST_SILENCE = 15_000;
const RETRY_DELAY = 100;
/** The milliseconds for which a client waits until the members have confirmed a cancellation. */
const CANCEL_WAIT = 1000;
/** The milliseconds that the members get however short statement_timeout is. Each also applies the exact value. */
const SHORTEST_DEADLINE = 1000;

const CANCELLED = new PgError('57014', 'canceling statement due to user request');
const TIMED_OUT = new PgError('57014', 'canceling statement due to statement timeout');

/**
 * The errors that are caused by a node and not by the statement: a lost connection, a lack of resources, a deadlock,
 * and an option or a setting that its version of PostgreSQL lacks.
 */
const IS_OF_NODE = /^(?:08|53|57P|55000|40P01|42601|42704)/;

export interface ClusterVacuumOptions {
  /**
   * The other data nodes and the followers. Empty while some of them have a version that does not know these requests.
   */
  readonly peers: () => readonly NodeId[];
  readonly isMember: (node: NodeId) => boolean;
  /** Returns the error with which this node refuses writes, if it does. */
  readonly refusal: (database: string) => PgError | undefined;
  /** The log index up to which this node has committed. */
  readonly committed: () => number;
  /** Rejects if the node does not answer. */
  readonly ask: (node: NodeId, database: string, command: string) => Promise<ActivityAnswer>;
  /** Runs a statement in a transaction that commits on every node. */
  readonly write: (database: string, sql: string) => Promise<void>;
}

const warning = (message: string, detail?: string, hint?: string): PgError =>
  new PgError('01000', message, { severity: 'WARNING', detail, hint });

/** A client's ANALYZE or VACUUM on the other nodes (docs/internals/vacuum.md). */
class ClusterVacuum {
  readonly wait: JobWaiter;
  readonly #options: ClusterVacuumOptions;
  readonly #database: string;
  readonly #job: JobStatement;
  readonly #command: VacuumCommand;
  /** The error with which the statement ends. Once it is set, the members are told to stop. */
  #interruption: PgError | undefined;
  readonly #running = new Set<NodeId>();

  constructor(options: ClusterVacuumOptions, database: string, job: JobStatement, as: AnnouncedDdl, wake: () => void) {
    this.#options = options;
    this.#database = database;
    this.#job = job;
    this.wait = new JobWaiter(wake, () => this.#interrupt(CANCELLED));
    const own = { id: randomUUID(), dependsOn: options.committed(), isCancelled: false };
    this.#command = VACUUM_COMMAND.parse({ ...as, ...own, each: job.each, targets: job.vacuum?.targets });
  }

  async run(): Promise<PgError | undefined> {
    const peers = this.#options.peers();
    const refusal = this.#options.refusal(this.#database);
    if (refusal !== undefined && peers.length > 0) {
      const hint = 'Run it again when this node accepts writes, or connect to another node.';
      this.wait.notice(warning(`${this.#job.tag} runs only on this node: ${refusal.message}`, undefined, hint));
      return undefined;
    }
    const timeout = Number(this.#command.settings['statement_timeout']);
    if (timeout > 0) this.wait.after(Math.max(timeout, SHORTEST_DEADLINE), () => this.#interrupt(TIMED_OUT));
    const hasMissed = await Promise.all(peers.map((node) => this.#runOn(node)));
    const missing = peers.filter((_, i) => hasMissed[i]);
    if (this.#interruption === undefined && missing.length > 0 && this.#job.vacuum?.analyzes === true)
      await this.#leaveFor(missing);
    return this.#interruption;
  }

  /** Returns true if the node has not run the statement, but could do so later. */
  async #runOn(node: NodeId): Promise<boolean> {
    this.#running.add(node);
    try {
      return !(await this.#awaitEnd(node));
    } catch (failure) {
      const { sqlstate, message, hint } = asPgError(failure);
      if (isInterruption({ sqlstate }))
        this.#interrupt(new PgError(sqlstate, message, { detail: `This error was reported by node ${node}.`, hint }));
      else if (this.#interruption === undefined)
        this.wait.notice(warning(`${this.#job.tag} failed on node ${node}: ${message}`));
      return IS_OF_NODE.test(sqlstate);
    } finally {
      this.#running.delete(node);
    }
  }

  /** Returns false if the node is no member, or ceases to be one. Rejects with the node's error. */
  async #awaitEnd(node: NodeId): Promise<boolean> {
    for (let heardAt = performance.now(); this.#options.isMember(node);) {
      const answer = await this.#ask(node).catch((error: unknown) => {
        if (performance.now() - heardAt > LONGEST_SILENCE) throw new PgError('08006', (error as Error).message);
        return delay(RETRY_DELAY, undefined);
      });
      if (answer === undefined) continue;
      if (answer.error !== undefined) throw toPgError(answer.error);
      heardAt = performance.now();
      const { isDone, skipped } = VACUUM_PROGRESS.parse(JSON.parse(answer.rows ?? ''));
      const detail = `This warning was reported by node ${node}.`;
      for (const message of skipped) this.wait.notice(new PgError('55P03', message, { severity: 'WARNING', detail }));
      if (isDone) return true;
    }
    return false;
  }

  #ask(node: NodeId): Promise<ActivityAnswer> {
    const command = { ...this.#command, isCancelled: this.#interruption !== undefined };
    return this.#options.ask(node, this.#database, JSON.stringify(command));
  }

  #interrupt(error: PgError): void {
    if (this.#interruption !== undefined || this.wait.result !== undefined) return;
    this.#interruption = error;
    // These requests need no answer, because `#awaitEnd` repeats them until each run has ended.
    void Promise.allSettled([...this.#running].map((node) => this.#ask(node)));
    this.wait.after(CANCEL_WAIT, () => this.wait.finish(error));
  }

  /** Makes the nodes analyze the tables as soon as they can; see multimaster.queue_analysis(). */
  async #leaveFor(nodes: readonly NodeId[]): Promise<void> {
    const { targets, role, settings } = this.#command;
    const request = { targets, role, nodes, statisticsTarget: settings['default_statistics_target'] };
    const hex = Buffer.from(JSON.stringify(request)).toString('hex');
    try {
      await this.#options.write(
        this.#database,
        `SELECT multimaster.queue_analysis(pg_catalog.decode('${hex}', 'hex'))`,
      );
    } catch (error) {
      const message = `could not record the analysis for node ${nodes.join(', ')}: ${(error as Error).message}`;
      this.wait.notice(warning(message, undefined, 'Run ANALYZE again when all nodes are members.'));
    }
  }
}

/** Starts a client's ANALYZE or VACUUM on the other nodes. The client's own backend runs it on this one. */
export function startVacuum(...parameters: ConstructorParameters<typeof ClusterVacuum>): JobWait {
  const vacuum = new ClusterVacuum(...parameters);
  void vacuum
    .run()
    .catch(asPgError)
    .then((error) => vacuum.wait.finish(error));
  return vacuum.wait;
}
