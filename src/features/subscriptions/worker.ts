import { asPgError } from '../../postgres/errors.ts';
import { formatLsn, ZERO_LSN, type Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { quote } from '../../runtime/sql-text.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { ApplyRun } from './apply-run.ts';
import { commitEverywhere } from './command.ts';
import type { Definition } from './definition.ts';
import { Publisher } from './publisher.ts';
import { SubscriberSession, type SubscriberNode } from './subscriber-session.ts';

/**
 * Milliseconds before a failed subscription restarts. RETRY_DELAY is PostgreSQL's default wal_retrieve_retry_interval.
 */
const RETRY_DELAY = 5000;
const CONFLICT_RETRY_DELAY = 100;
/**
 * SQLSTATE classes of errors that the replicated data did not cause: lost connections, insufficient resources, a slot
 * in use, and nodes that start or stop.
 */
const TRANSIENT_ERRORS = /^(08|53|55|57|58)/;

/** Runs one subscription on this node, and restarts it after errors. An altered subscription needs a new instance. */
export class SubscriptionWorker {
  readonly definition: Definition;
  readonly #node: SubscriberNode;
  readonly #database: string;
  readonly #log: Logger;
  #end = new AbortController();
  #attempt: Promise<void>;
  #unbatchedUntil: Lsn = ZERO_LSN;
  readonly #lifecycle = new Lifecycle();

  constructor(node: SubscriberNode, database: string, definition: Definition) {
    this.definition = definition;
    this.#node = node;
    this.#database = database;
    this.#log = node.log.child({ database: node.nameOf(database), subscription: definition.name });
    this.#log.info('a subscription runs on this node');
    this.#attempt = this.#run();
  }

  async stop(): Promise<void> {
    this.#lifecycle.stop();
    this.#end.abort();
    await this.#attempt;
  }

  async #run(): Promise<void> {
    const { definition } = this;
    const { signal } = (this.#end = new AbortController());
    let run: ApplyRun | undefined;
    try {
      await SubscriberSession.run(this.#node, this.#database, this.#end, async (session) => {
        const publisher = await Publisher.connect(definition, this.#node.server.keepalive, signal, session.connection);
        run = new ApplyRun({
          definition,
          session,
          publisher,
          signal,
          unbatchedUntil: this.#unbatchedUntil,
          log: this.#log,
        });
        await run.run();
      });
    } catch (error) {
      if (this.#lifecycle.isStopped()) return;
      const delay = await this.#onFailure(error, run?.uncommittedLsn);
      this.#lifecycle.after(delay, () => void (this.#attempt = this.#run()));
    }
  }

  /** Handles an error that has stopped the subscription, and returns the milliseconds to wait before restarting it. */
  async #onFailure(error: unknown, uncommittedLsn: Lsn | undefined): Promise<number> {
    const { sqlstate, message, detail } = asPgError(error);
    const mayBeBatched =
      uncommittedLsn !== undefined && uncommittedLsn > this.#unbatchedUntil && !TRANSIENT_ERRORS.test(sqlstate);
    if (mayBeBatched) this.#unbatchedUntil = uncommittedLsn;
    if (mayBeBatched || sqlstate.startsWith('40')) {
      this.#log.debug({ sqlstate }, `retrying a subscription: ${message}`);
      return CONFLICT_RETRY_DELAY;
    }
    const lsn = uncommittedLsn === undefined ? undefined : formatLsn(uncommittedLsn);
    this.#log.error({ sqlstate, detail, lsn }, `a subscription has failed: ${message}`);
    if (this.definition.disablesOnError && !TRANSIENT_ERRORS.test(sqlstate)) await this.#disable();
    return RETRY_DELAY;
  }

  async #disable(): Promise<void> {
    await commitEverywhere(
      this.#node,
      this.#database,
      `ALTER SUBSCRIPTION ${quote(this.definition.name)} DISABLE`,
    ).then(
      () => this.#log.warn('a subscription has been disabled because of an error'),
      (error: unknown) => this.#log.warn({ err: error }, 'could not disable a subscription after its error'),
    );
  }
}
