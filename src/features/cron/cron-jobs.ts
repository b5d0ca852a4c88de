import { setTimeout as sleep } from 'node:timers/promises';
import pLimit from 'p-limit';
import type { Config } from '../../config/schema.ts';
import type { CronVerdict, LoggedIn } from '../../ports/logins.ts';
import { asPgError } from '../../postgres/errors.ts';
import { FailureLog } from '../../runtime/failure-log.ts';
import type { Epoch, NodeId } from '../../runtime/ids.ts';
import type { SharedConnection } from '../activity/shared-connection.ts';
import type { BackendLists } from '../logins/backend-lists.ts';
import { SubscriberSession, type SubscriberNode } from '../subscriptions/subscriber-session.ts';
import { loopbackHost, redirectionSql } from './redirection.ts';
import { claimSql, HAS_PG_CRON, identifyRun, jobDigest, lastRun, type Run } from './run-facts.ts';

/** The milliseconds by which a node defers to each member with a lower ID, so that claims rarely conflict. */
const HEAD_START = 300;
/** The milliseconds for which a claim is tried again, as during an election. */
const CLAIM_TIMEOUT = 60_000;
const RETRY_DELAY = 250;
/** The milliseconds between two checks whether the server has loaded pg_cron. */
const SEARCH_INTERVAL = 10_000;

export interface CronOptions extends SubscriberNode {
  readonly config: Config;
  /** The members with their epochs. Empty until all proxies know the table of runs. */
  readonly members: () => ReadonlyMap<NodeId, Epoch>;
  /** Returns the key of the database in cron.database_name, if pg_cron is loaded and that database is replicated. */
  readonly findDatabase: () => Promise<string | undefined>;
  readonly databaseNames: () => readonly string[];
  readonly connection: SharedConnection;
  readonly lists: Pick<BackendLists, 'of'>;
}

const skip = (reason: string): CronVerdict => ({ type: 'skip', tag: `SKIPPED (${reason})` });

/** Makes each run of a pg_cron job happen on one node, through its proxy (docs/internals/logins.md). */
export class CronJobs {
  readonly #options: CronOptions;
  readonly #failures: FailureLog;
  /** The port of each node's server, and the node's epoch when it was asked. */
  readonly #serverPorts = new Map<NodeId, { readonly port: number; readonly epoch: Epoch }>();
  readonly #writes = pLimit(1);
  #search: { readonly database: string | undefined; readonly at: number; readonly epoch: Epoch } | undefined;
  #isPolling = false;

  constructor(options: CronOptions) {
    this.#options = options;
    this.#failures = new FailureLog(options.log, "could not point pg_cron's jobs at the proxy");
  }

  /** Call this periodically. Never rejects. */
  async poll(): Promise<void> {
    const { config, members, commits } = this.#options;
    const epoch = members().get(config.node);
    if (this.#isPolling || epoch === undefined || commits.refusal() !== undefined) return;
    this.#isPolling = true;
    try {
      if (this.#search?.epoch !== epoch || performance.now() - this.#search.at > SEARCH_INTERVAL)
        this.#search = { database: await this.#options.findDatabase(), at: performance.now(), epoch };
      const { database } = this.#search;
      if (database === undefined) return;
      await this.#learnPorts();
      if (this.#rank === 0) await this.#redirect(database);
    } catch (error) {
      this.#failures.add(error);
    } finally {
      this.#isPolling = false;
    }
  }

  /** The number of members with a lower ID. */
  get #rank(): number {
    const { config, members } = this.#options;
    return [...members().keys()].filter((node) => node < config.node).length;
  }

  async #learnPorts(): Promise<void> {
    for (const [node, epoch] of this.#options.members()) {
      if (this.#serverPorts.get(node)?.epoch === epoch) continue;
      const list = await this.#options.lists.of(node, '', '');
      if (list !== undefined) this.#serverPorts.set(node, { port: list.port, epoch });
    }
  }

  async #redirect(database: string): Promise<void> {
    const { config, connection, databaseNames } = this.#options;
    const host = loopbackHost(config);
    const serverPorts = [...this.#serverPorts.values()].map(({ port }) => port);
    if (host === undefined || serverPorts.length === 0) return;
    const sql = redirectionSql({ host, port: config.listen.port, serverPorts, databases: databaseNames() });
    const isNeeded = await connection.run(
      database,
      async (client) => (await client.ask(HAS_PG_CRON)).rowCount === 1 && (await client.ask(sql.find)).rowCount === 1,
    );
    if (isNeeded) await this.#write(database, 'SELECT multimaster.reload_cron_jobs()', sql.update);
  }

  /** Commits `statement`, which every node runs, together with the rows that `update` changes here. */
  #write(database: string, statement: string, update?: string): Promise<void> {
    return this.#writes(() =>
      SubscriberSession.run(this.#options, database, new AbortController(), async (session) => {
        await session.begin();
        if (update !== undefined) await session.connection.query(update);
        await session.commit(statement);
      }),
    );
  }

  async claim(client: LoggedIn, digest: string): Promise<CronVerdict> {
    const { config, members, connection, findDatabase } = this.#options;
    const epoch = members().get(config.node);
    const database = await findDatabase();
    if (database === undefined) return { type: 'run' };
    const run = await connection.run(database, (one) => identifyRun(one, client, digest));
    if (run === 'other') return { type: 'run' };
    if (run === 'done') return skip('run by another node');
    await sleep(this.#rank * HEAD_START);
    for (const deadline = performance.now() + CLAIM_TIMEOUT; ;) {
      // The scheduler of a node that has been away can be any time late.
      if (epoch === undefined || members().get(config.node) !== epoch) return skip('this node is not a member');
      try {
        return await this.#tryClaim(database, { ...run, node: config.node }, client, digest);
      } catch (error) {
        if (performance.now() > deadline) return { type: 'fail', error: asPgError(error) };
      }
      await sleep(RETRY_DELAY);
    }
  }

  async #tryClaim(database: string, run: Run, client: LoggedIn, digest: string): Promise<CronVerdict> {
    const last = await this.#options.connection.run(database, (one) => lastRun(one, run.job));
    // The outcome of this session's own claim may have been unknown.
    if (last?.node === run.node && last.pid === run.pid && last.start === run.start) return { type: 'run' };
    if (last !== undefined && last.due >= run.due) return skip(`run by node ${last.node}`);
    // The scheduler that started the last run starts this one when that has ended.
    if (last !== undefined && (await this.#isRunning(last, client))) return skip(`still running on node ${last.node}`);
    await this.#write(database, claimSql(run, jobDigest(client, digest)));
    return { type: 'run' };
  }

  /** Looks twice, because a scheduler starts a postponed run as soon as it has closed the connection of the last. */
  async #isRunning({ node, pid, start }: Run, { user }: LoggedIn): Promise<boolean> {
    const { members, lists } = this.#options;
    const isListed = async (): Promise<boolean> =>
      members().has(node) &&
      (await lists.of(node, user, ''))?.backends.some((one) => one.pid === pid && one.start === start) === true;
    if (!(await isListed())) return false;
    await sleep(RETRY_DELAY);
    return await isListed();
  }
}
