import pg from 'pg';
import type { Prng } from '../../../src/consensus/core/random.ts';
import { openClient } from '../../support/clients.ts';
import { inDatabase, queryOnce } from '../../support/query-once.ts';
import type { RunningCluster } from '../../support/running-cluster.ts';
import { waitFor } from '../../support/wait-for.ts';
import { corruptIndexes, countRows, differingLines, relationsAmong } from './observers.ts';
import { FILLS, SHAPES, wordsOf, type ShapeName } from './shapes.ts';
import type { Statement } from './statements.ts';

export interface Finding {
  /** Only `refused` is no silent difference. */
  readonly kind: 'refused' | 'dumps differ' | 'corrupt index' | 'old snapshot';
  readonly lines: readonly string[];
  /** The statements that ran last. */
  readonly sql: readonly string[];
}

export interface Reshaping {
  readonly plainUri: string;
  readonly cluster: RunningCluster;
  /** The directory of the servers' programs. */
  readonly bin: string;
  /** A name for a new database. */
  readonly database: string;
  readonly random: Prng;
  /** The numbers of statements in a group, and the shapes, to choose from. */
  readonly sizes: readonly number[];
  readonly shapes: readonly ShapeName[];
  /** Whether the last node is away during the middle third of the statements. */
  readonly hasAbsence: boolean;
  readonly report: (finding: Finding) => void;
}

/** The dumps are compared after this many transactions, and at the end. */
const DUMP_EVERY = 20;
const MAX_LINES = 6;

async function errorOf(client: pg.Client, statements: readonly string[]): Promise<string | undefined> {
  try {
    for (const sql of statements) await client.query(sql);
    return undefined;
  } catch (error) {
    if (!(error instanceof pg.DatabaseError)) throw error;
    return `${error.code} ${error.message} ${error.detail ?? ''}`.trim();
  }
}

/** Runs the statements as one transaction, which is then committed or rolled back. Returns its error. */
async function attempt(
  client: pg.Client,
  statements: readonly string[],
  commits: boolean,
): Promise<string | undefined> {
  const error = await errorOf(client, ['BEGIN', ...statements, commits ? 'COMMIT' : 'SET CONSTRAINTS ALL IMMEDIATE']);
  if (error !== undefined || !commits) await client.query('ROLLBACK');
  return error;
}

/** The connections to one node: a session of its proxy, and two that look at its server. */
interface Node {
  readonly session: pg.Client;
  readonly server: pg.Client;
  readonly oldSnapshot: pg.Client;
}

/**
 * Runs statements on a cluster, in groups that a plain server accepts. The plain server gets only what the cluster has
 * committed, so that both have the same objects after a refusal.
 */
export class ReshapedRun {
  readonly counts = { statements: 0, transactions: 0 };
  readonly #options: Reshaping;
  readonly #plain: pg.Client;
  readonly #nodes = new Map<number, Node>();
  readonly #settings: string[] = [];
  readonly #reportedLines = new Set<string>();
  #last: readonly string[] = [];

  private constructor(options: Reshaping, plain: pg.Client) {
    this.#options = options;
    this.#plain = plain;
  }

  /** Returns the numbers of committed statements and transactions. */
  static async run(options: Reshaping, statements: readonly Statement[]): Promise<ReshapedRun['counts']> {
    const { plainUri, cluster, database } = options;
    const servers = [plainUri, cluster.node(1).uri];
    for (const uri of servers) {
      await queryOnce(uri, `CREATE DATABASE ${database} TEMPLATE template0`);
      await queryOnce(inDatabase(uri, database), 'CREATE SCHEMA amcheck; CREATE EXTENSION amcheck SCHEMA amcheck');
    }
    const run = new ReshapedRun(options, await openClient(inDatabase(plainUri, database)));
    try {
      for (let id = 1; id <= cluster.nodes; id++) await run.#connect(id);
      await run.#runAll(statements);
    } finally {
      await run.#plain.end();
      for (const id of [...run.#nodes.keys()]) await run.#disconnect(id);
    }
    for (const uri of servers) await queryOnce(uri, `DROP DATABASE ${database} WITH (FORCE)`);
    return run.counts;
  }

  async #runAll(statements: readonly Statement[]): Promise<void> {
    const { hasAbsence, random, sizes } = this.#options;
    const [leavesAt, returnsAt] = [1, 2].map((third) =>
      hasAbsence ? Math.floor((third * statements.length) / 3) : -1,
    );
    let group: string[] = [];
    let size = sizes[random.below(sizes.length)];
    for (const [at, { sql, isSetting }] of statements.entries()) {
      if (isSetting || group.length === size || at === leavesAt || at === returnsAt) {
        await this.#runGroup(group);
        [group, size] = [[], sizes[random.below(sizes.length)]];
      }
      if (at === leavesAt) await this.#stopLastNode();
      if (at === returnsAt) await this.#startLastNode();
      if (isSetting) await this.#set(sql);
      else if ((await attempt(this.#plain, [...group, sql], false)) === undefined) group.push(sql);
    }
    await this.#runGroup(group);
    await this.#compareDumps();
  }

  async #set(sql: string): Promise<void> {
    if ((await errorOf(this.#plain, [sql])) !== undefined) return;
    this.#settings.push(sql);
    for (const { session } of this.#nodes.values()) {
      const error = await errorOf(session, [sql]);
      if (error !== undefined) this.#options.report({ kind: 'refused', lines: [error], sql: [sql] });
    }
  }

  async #runGroup(group: readonly string[]): Promise<void> {
    const { random, shapes } = this.#options;
    if (group.length === 0) return;
    const words = wordsOf(group);
    if (random.below(2) === 0)
      for (const { sql } of (await this.#plain.query<{ sql: string }>(FILLS, [words])).rows)
        await this.#commit([sql], words);
    if (await this.#commit(SHAPES[shapes[random.below(shapes.length)]](group), words))
      this.counts.statements += group.length;
    else for (const sql of group) this.counts.statements += Number(await this.#commit([sql], words));
  }

  /** Runs a transaction on a random node, and looks at all nodes. Returns false if it has not committed. */
  async #commit(sql: readonly string[], words: readonly string[]): Promise<boolean> {
    const { random, report } = this.#options;
    if ((await attempt(this.#plain, sql, false)) !== undefined) return false;
    const nodes = [...this.#nodes.values()];
    const origin = nodes[random.below(nodes.length)];
    const before = await countRows(origin.server, await relationsAmong(origin.server, words));
    for (const { oldSnapshot } of nodes) await oldSnapshot.query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT');
    const error = await attempt(origin.session, sql, true);
    this.#last = sql;
    if (error === undefined) await this.#compareOldSnapshots(origin, before, words);
    for (const { oldSnapshot } of nodes) await oldSnapshot.query('ROLLBACK');
    if (error !== undefined) {
      report({ kind: 'refused', lines: [error], sql });
      return false;
    }
    const late = await attempt(this.#plain, sql, true);
    if (late !== undefined) throw new Error(`the plain server no longer accepts ${sql.join('; ')}: ${late}`);
    for (const [id, { server }] of this.#nodes)
      this.#reportNew(
        'corrupt index',
        (await corruptIndexes(server, words)).map((line) => `node ${id}: ${line}`),
      );
    if (++this.counts.transactions % DUMP_EVERY === 0) await this.#compareDumps();
    return true;
  }

  /** An older snapshot must count the rows from before or after the transaction, or as many as on the origin. */
  async #compareOldSnapshots(origin: Node, before: Map<string, number>, words: readonly string[]): Promise<void> {
    const relations = await relationsAmong(origin.server, words);
    const allowed = [before, await countRows(origin.server, relations), await countRows(origin.oldSnapshot, relations)];
    for (const [id, { oldSnapshot }] of this.#nodes) {
      const wrong = [...(await countRows(oldSnapshot, relations))].filter(([name, count]) =>
        allowed.every((counts) => (counts.get(name) ?? 0) !== count),
      );
      this.#reportNew(
        'old snapshot',
        wrong.map(([name, count]) => `node ${id} shows ${count} rows in ${name}`),
      );
    }
  }

  async #compareDumps(): Promise<void> {
    const { cluster, database, bin } = this.#options;
    const uris = [...this.#nodes.keys()].map((id) => inDatabase(cluster.node(id).postgresUri, database));
    this.#reportNew('dumps differ', await differingLines(bin, uris));
  }

  #reportNew(kind: Finding['kind'], all: readonly string[]): void {
    const lines = all.filter((line) => !this.#reportedLines.has(line));
    for (const line of lines) this.#reportedLines.add(line);
    if (lines.length > 0) this.#options.report({ kind, lines: lines.slice(0, MAX_LINES), sql: this.#last });
  }

  async #stopLastNode(): Promise<void> {
    const { cluster } = this.#options;
    await this.#disconnect(cluster.nodes);
    await cluster.dev('kill', String(cluster.nodes), 'proxy');
    await this.#awaitCommit(1);
  }

  async #startLastNode(): Promise<void> {
    const { cluster } = this.#options;
    await cluster.dev('start', String(cluster.nodes), 'proxy');
    await this.#awaitCommit(cluster.nodes);
    await this.#connect(cluster.nodes);
    await this.#compareDumps();
  }

  async #awaitCommit(id: number): Promise<void> {
    const { cluster, database } = this.#options;
    const write = () => queryOnce(inDatabase(cluster.node(id).uri, database), `COMMENT ON SCHEMA amcheck IS '${id}'`);
    await waitFor(`node ${id} commits`, write, {
      everyMs: 250,
      timeoutMs: 300_000,
      describe: () => cluster.log(id, 'proxy').trim().split('\n').slice(-3),
    });
  }

  async #connect(id: number): Promise<void> {
    const { cluster, database, plainUri, report } = this.#options;
    const { uri, postgresUri } = cluster.node(id);
    const open = (to: string): Promise<pg.Client> => openClient(inDatabase(to, database));
    const node = { session: await open(uri), server: await open(postgresUri), oldSnapshot: await open(postgresUri) };
    this.#nodes.set(id, node);
    // A setting may name a role that has been dropped since. It then fails on the plain server too.
    const plain = await open(plainUri);
    for (const sql of this.#settings) {
      const [expected, error] = [await errorOf(plain, [sql]), await errorOf(node.session, [sql])];
      if (error !== undefined && expected === undefined) report({ kind: 'refused', lines: [error], sql: [sql] });
    }
    await plain.end();
  }

  async #disconnect(id: number): Promise<void> {
    const { session, server, oldSnapshot } = this.#nodes.get(id)!;
    this.#nodes.delete(id);
    await Promise.all([session.end(), server.end(), oldSnapshot.end()]);
  }
}
