import { startCluster, type ClusterOptions, type TestCluster, AUDIT_ALL } from '../../support/cluster.ts';
import { startPostgres, testedBin, type TestPostgres } from '../../support/postgres.ts';
import { queryOnce } from '../../support/query-once.ts';
import { waitFor } from '../../support/wait-for.ts';
import { compareNodes, type Difference } from '../compare.ts';
import { prepareDatabases } from '../concurrent/search.ts';
import { OWNER, prepareTargets } from '../target.ts';
import { Database } from './database.ts';
import { compareWithOneServer } from './oracle.ts';
import { describePair, type Pair } from './pair.ts';
import { Run } from './run.ts';

export interface TestbedOptions extends Pick<ClusterOptions, 'witness' | 'postgresBin' | 'main'> {
  /** The number of pairs that run at a time, each in its own database. */
  readonly databases: number;
  readonly workers?: number;
}

/** The result of a pair on the cluster. */
export interface Outcome {
  readonly pair: Pair;
  readonly run: Run;
  readonly database: Database;
  /** The nodes that were present. */
  readonly nodes: readonly number[];
  difference: Difference | undefined;
}

const PATIENCE_MS = 100;
/** How long a transaction stays idle while the other waits. The lease's longest timeout is five times its patience. */
const IDLE_MS = 10 * PATIENCE_MS;

export function describeOutcome({ pair, nodes, run, difference }: Outcome): string[] {
  const answers = run.history.map((calls) => calls.map(({ error, result }) => error ?? result));
  return [...describePair(pair, nodes, answers), ...(difference?.lines.map((line) => `=> ${line}`) ?? [])];
}

/** A plain server, and a cluster of three nodes or of two nodes and a witness. */
export class Testbed {
  /** Whether a session or a node is stuck, so that no further pair can run. */
  isBroken = false;
  readonly nodes: readonly number[];
  readonly #plain: TestPostgres;
  readonly #cluster: TestCluster;
  #databases: (readonly Database[])[] = [];

  private constructor(plain: TestPostgres, cluster: TestCluster) {
    this.#plain = plain;
    this.#cluster = cluster;
    this.nodes = Array.from({ length: cluster.nodes }, (_, at) => at + 1);
  }

  static async start({ databases, workers = 0, ...options }: TestbedOptions): Promise<Testbed> {
    const settings = { lease: { patience: `${PATIENCE_MS}ms` }, session: { workers } };
    // A lock of autovacuum would look like a wait for the other transaction.
    const plainSettings = { fsync: 'off', autovacuum: 'off', deadlock_timeout: '50ms' };
    const [plain, cluster] = await Promise.all([
      startPostgres({ bin: options.postgresBin ?? testedBin, settings: plainSettings }),
      startCluster({
        ...options,
        nodes: options.witness === true ? 2 : 3,
        asSuperuser: true,
        relays: false,
        env: AUDIT_ALL,
        settings,
      }),
    ]);
    const testbed = new Testbed(plain, cluster);
    try {
      const targets = await prepareTargets(plain, await cluster.ready());
      for (const { superuser } of targets) await queryOnce(superuser, `ALTER ROLE ${OWNER} CREATEROLE`);
      await queryOnce(cluster.node(1).uri, 'CREATE TABLE write_probe ()');
      const prepared = await prepareDatabases(targets, databases);
      testbed.#databases = prepared.map((both) => both.map((target) => new Database(target)));
      return testbed;
    } catch (error) {
      await testbed.stop();
      throw error;
    }
  }

  /** Runs pairs until there are no more or the cluster is stuck. Node `away` misses them all, and then catches up. */
  async round(pairs: Iterator<Pair>, away?: number): Promise<Outcome[]> {
    const present = this.nodes.filter((node) => node !== away);
    if (away !== undefined) {
      for (const [, tested] of this.#databases) tested.disconnect(away);
      await this.#cluster.dev('kill', String(away), 'proxy');
      await this.#awaitMembers(present);
    }
    const started: Promise<Outcome>[] = [];
    const work = async (databases: readonly Database[]): Promise<void> => {
      while (!this.isBroken) {
        const next = pairs.next();
        if (next.done === true) return;
        started.push(this.#try(databases, next.value, present));
        await started.at(-1);
      }
    };
    await Promise.all(this.#databases.map(work));
    const outcomes = await Promise.all(started);
    if (away !== undefined && !this.isBroken) await this.#catchUp(away, outcomes);
    for (const { database, run, difference } of this.isBroken ? [] : outcomes)
      if (difference === undefined) await database.remove(run.prefix);
    return outcomes;
  }

  async stop(): Promise<void> {
    for (const database of this.#databases.flat()) database.disconnect();
    await Promise.all([this.#plain.stop(), this.#cluster.stop()]);
  }

  async #try([plain, database]: readonly Database[], pair: Pair, nodes: readonly number[]): Promise<Outcome> {
    const run = new Run(pair);
    const outcome = { pair, run, database, nodes };
    try {
      await run.play(database, nodes, { afterMs: (setupMs) => IDLE_MS + Math.min(setupMs, 4 * IDLE_MS) });
    } catch (error) {
      this.isBroken = true;
      const { message, cause } = error as Error;
      const kind = cause instanceof Error && cause.name === 'AbortError' ? 'endless wait' : 'failed session';
      return { ...outcome, difference: { kind, lines: [message, ...(cause instanceof Error ? [cause.message] : [])] } };
    }
    const contents = await database.contents(nodes, run.prefix);
    const difference = compareNodes(contents) ?? (await compareWithOneServer(plain, pair, run.history, contents[0]));
    return { ...outcome, difference };
  }

  async #awaitMembers(nodes: readonly number[]): Promise<void> {
    for (const node of nodes) {
      const { uri } = this.#cluster.node(node);
      await waitFor(`node ${node} commits`, () => queryOnce(uri, 'INSERT INTO write_probe DEFAULT VALUES'), {
        everyMs: 250,
        describe: () => this.#cluster.log(node, 'proxy').trim().split('\n').slice(-3),
      });
    }
  }

  /** Starts a node again, and records a difference for each pair whose result it does not reach. */
  async #catchUp(node: number, outcomes: readonly Outcome[]): Promise<void> {
    let failure: Error | undefined;
    try {
      await this.#cluster.dev('start', String(node), 'proxy');
      await this.#awaitMembers([node]);
    } catch (error) {
      failure = error as Error;
      this.isBroken = true;
    }
    const stuck = new Set<Database>();
    for (const outcome of outcomes) {
      if (stuck.has(outcome.database)) continue;
      const difference = compareNodes(await outcome.database.contents(this.nodes, outcome.run.prefix));
      if (difference === undefined) continue;
      outcome.difference ??= { ...difference, kind: 'the nodes differ after catch-up' };
      if (failure === undefined) continue;
      // The node also lacks the later pairs of this database.
      stuck.add(outcome.database);
      outcome.difference = { kind: 'no catch-up', lines: [failure.message] };
    }
    if (failure !== undefined && stuck.size === 0) throw failure;
  }
}
