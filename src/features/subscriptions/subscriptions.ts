import { isDeepStrictEqual } from 'node:util';
import { JobWaiter } from '../jobs/job-center.ts';
import type { JobCommand } from '../jobs/job.ts';
import type { ServerObjects } from '../jobs/server-objects.ts';
import { WorkSession } from '../jobs/work-session.ts';
import { ControlClient } from '../../postgres/control-client.ts';
import { asPgError } from '../../postgres/errors.ts';
import { APPLICATION_NAME } from '../../replication/commit/origins.ts';
import { PgError } from '../../runtime/errors.ts';
import type { AnnouncedDdl, ClusterJobs, JobWait } from '../../ports/schema.ts';
import type { JobStatement } from '../../sql/jobs/jobs.ts';
import { SubscriptionCommand, type CommandOptions } from './command.ts';
import { SubscriberSession, type SubscriberNode } from './subscriber-session.ts';
import { SubscriptionWorker } from './worker.ts';

/** A row of pg_subscription. */
export interface FoundSubscription {
  readonly oid: number;
  /** The subscription's database, by its permanent key in the decision log. */
  readonly database: string;
  readonly name: string;
  /** The row's xmin, which changes whenever the subscription is altered. */
  readonly xmin: string;
}

export interface SubscriptionsOptions extends SubscriberNode {
  /** Receives the jobs that are not about subscriptions. */
  readonly jobs: ClusterJobs;
  readonly objects: ServerObjects;
  /** Lists the subscriptions in the databases that this node has open. */
  readonly find: () => Promise<readonly FoundSubscription[]>;
  /**
   * Whether this node should run the subscriptions. Even if two nodes do, no change is applied twice, because a
   * subscription's progress is committed together with its rows.
   */
  readonly isSubscriber: () => boolean;
}

const CANCELLED = new PgError('57014', 'canceling statement due to user request');

/**
 * Makes the cluster a logical replication subscriber (docs/how-to/move-a-database.md). It executes clients'
 * subscription statements, and runs a `SubscriptionWorker` for each enabled subscription.
 */
export class Subscriptions implements ClusterJobs {
  readonly #options: SubscriptionsOptions;
  readonly #known = new Map<number, FoundSubscription & { readonly worker: SubscriptionWorker | undefined }>();
  #polling: Promise<void> | undefined;

  constructor(options: SubscriptionsOptions) {
    this.#options = options;
  }

  submit(database: string, job: JobStatement, as: AnnouncedDdl, wake: () => void): JobWait {
    const { subscription: statement } = job;
    if (statement === undefined) return this.#options.jobs.submit(database, job, as, wake);
    const end = new AbortController();
    const wait = new JobWaiter(wake, () => end.abort());
    const notice = (one: PgError): void => wait.notice(one);
    this.#run({ ...as, job, finishes: false, undoable: false }, { database, statement, notice, signal: end.signal })
      .then(() => wait.finish(undefined))
      .catch((error: unknown) => {
        const failure = asPgError(error);
        // A cancel request closes the connection to the publisher, so report that connection error as a cancellation.
        wait.finish(end.signal.aborted && failure.sqlstate === '08006' ? CANCELLED : failure);
      })
      .finally(() => end.abort());
    return wait;
  }

  async #run(command: JobCommand, order: Omit<CommandOptions, 'node' | 'role' | 'session'>): Promise<void> {
    const node = this.#options;
    const refusal = node.commits.refusal(order.database);
    if (refusal !== undefined) throw refusal;
    const [database, applicationName] = [node.nameOf(order.database), `${APPLICATION_NAME} subscription`];
    const session = await WorkSession.open({
      command,
      registry: node.registry,
      server: node.objects,
      connect: () => new ControlClient({ ...node.server, database, applicationName }),
      // Suppress PostgreSQL's warning that the subscription is not connected. The warning would mislead, because the
      // proxy connects to the publisher in PostgreSQL's place.
      notice: () => undefined,
    });
    try {
      await new SubscriptionCommand({ ...order, node, role: command.role, session }).run();
    } finally {
      await session.close();
    }
  }

  /** Starts, restarts and stops the running subscriptions to match their definitions. Call it periodically. */
  poll(): void {
    this.#polling ??= this.#poll()
      .catch((error: unknown) => this.#options.log.warn({ err: error }, 'could not read the subscriptions'))
      .finally(() => (this.#polling = undefined));
  }

  async #poll(): Promise<void> {
    const node = this.#options;
    const found = node.isSubscriber() ? await node.find() : [];
    await this.#forget(({ oid }) => !found.some((one) => one.oid === oid));
    for (const one of found) {
      const known = this.#known.get(one.oid);
      if (known?.xmin === one.xmin) continue;
      const { database, name } = one;
      const definition = await SubscriberSession.run(node, database, new AbortController(), (s) => s.definition(name));
      let worker = known?.worker;
      if (!isDeepStrictEqual(worker?.definition, definition)) {
        await worker?.stop();
        worker = definition?.enabled === true ? new SubscriptionWorker(node, database, definition) : undefined;
      }
      this.#known.set(one.oid, { ...one, worker });
    }
  }

  async #forget(shouldStop: (subscription: FoundSubscription) => boolean): Promise<void> {
    for (const { oid, worker } of [...this.#known.values()].filter(shouldStop)) {
      this.#known.delete(oid);
      await worker?.stop();
    }
  }

  /** Stops a database's subscriptions and closes their connections. `poll` restarts them when the database reopens. */
  async leave(database: string): Promise<void> {
    await this.#polling;
    await this.#forget((one) => one.database === database);
  }

  async stop(): Promise<void> {
    await this.#polling;
    await this.#forget(() => true);
  }
}
