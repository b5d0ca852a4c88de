import pg from 'pg';
import { expect, afterAll, beforeAll } from 'vitest';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { formatReport } from '../../src/cli/verify/report.ts';
import { Backend } from '../../src/wire/codes.ts';
import { ServerConnection } from '../../src/postgres/connection.ts';
import { PINNED_SETTINGS } from '../../src/postgres/own-session.ts';
import { FrontendWriter } from '../../src/wire/frontend.ts';
import { startCluster } from './cluster.ts';
import type { ClusterOptions, TestCluster } from './cluster.ts';
import type { RunningCluster } from './running-cluster.ts';
import { SharedCluster, type SharedOptions } from './shared-cluster.ts';
import { waitFor } from './wait-for.ts';
import { cleanUpLater } from './cleanup.ts';
import { startWriters, type Write, type WriterOptions, type Writers } from './writers.ts';
import { openClient } from './clients.ts';

type Row = Record<string, unknown>;

/** Values are compared as the server wrote them, not as node-postgres reads them. */
const AS_TEXT: pg.CustomTypesConfig = { getTypeParser: () => String };

/** Gives a ServerConnection the settings of an application's connection. */
const UNPINNED = Object.fromEntries(Object.keys(PINNED_SETTINGS).map((name) => [name, undefined]));

/**
 * A cluster with a client on each node. The clients use `remote_apply`, so each statement sees the commits of all
 * earlier statements, whichever nodes they ran on.
 */
export class Fixture<Cluster extends RunningCluster = TestCluster> {
  #cluster: Cluster | undefined;
  #clients: readonly pg.Client[] = [];
  #turn = 0;

  /** Starts a cluster that is stopped after the current test or, if no test is running, after the file. */
  static async start(options: ClusterOptions = {}): Promise<Fixture> {
    const fixture = new Fixture();
    cleanUpLater(() => fixture.stop());
    await fixture.open(await startOwn(options));
    return fixture;
  }

  get cluster(): Cluster {
    if (this.#cluster === undefined) throw new Error('the cluster of this fixture is not running');
    return this.#cluster;
  }

  get clients(): readonly pg.Client[] {
    return this.#clients;
  }

  async open(cluster: Cluster): Promise<void> {
    this.#cluster = cluster;
    const nodes = Array.from({ length: cluster.nodes }, (_, i) => cluster.node(i + 1));
    // A proxy that accepts connections may not be a member yet.
    await waitFor('every node takes writes', async () => {
      const ready = await Promise.all(nodes.map(({ metrics }) => fetch(new URL('/readyz', metrics))));
      return ready.every(({ ok }) => ok);
    });
    // Turn fsync off for speed: every commit flushes three times on each node, and no test here simulates a power loss.
    await Promise.all(nodes.map(({ postgresUri }) => turnFsyncOff(postgresUri)));
    this.#clients = await Promise.all(nodes.map(({ uri }) => connect(uri)));
  }

  /** Returns the client of a node. Nodes are numbered from 1. */
  client(node: number): pg.Client {
    return this.clients[node - 1];
  }

  /** Opens another connection to a node's proxy. It is closed after the current test. */
  async connect(node: number): Promise<pg.Client> {
    return await connect(this.cluster.node(node).uri);
  }

  /** Opens a superuser's connection that bypasses a node's proxy. It is closed after the current test. */
  async direct(node: number): Promise<pg.Client> {
    return await openClient(this.cluster.node(node).postgresUri);
  }

  /** Starts a background writer for each of `nodes`. They stop with the current test, which their errors fail. */
  async writers(nodes: readonly number[], write: Write, options?: WriterOptions): Promise<Writers> {
    return startWriters(await Promise.all(nodes.map((node) => this.connect(node))), write, options);
  }

  /** Runs the statements as one transaction on the next node, round-robin. */
  async run(...statements: readonly string[]): Promise<pg.QueryResult<Row>> {
    return await this.on(this.next(), ...statements);
  }

  /** Runs the statements as one transaction on the given node. */
  async on(node: number, ...statements: readonly string[]): Promise<pg.QueryResult<Row>> {
    const client = this.client(node);
    if (statements.length === 1) return await client.query<Row>(statements[0]);
    await client.query('BEGIN');
    try {
      let last!: pg.QueryResult<Row>;
      for (const sql of statements) last = await client.query<Row>(sql);
      await client.query('COMMIT');
      return last;
    } catch (error) {
      await client.query('ROLLBACK');
      throw error;
    }
  }

  next(): number {
    return (this.#turn++ % this.clients.length) + 1;
  }

  /** Runs each statement as its own transaction, on the nodes in turn. */
  async each(...statements: readonly string[]): Promise<void> {
    for (const sql of statements) await this.run(sql);
  }

  /** Runs the statements in the extended protocol with a single Sync, on a new connection. */
  async batch(node: number, ...statements: readonly string[]): Promise<void> {
    const connection = await this.#rawConnection(node);
    const write = new FrontendWriter();
    for (const sql of statements) write.run(sql);
    await new Promise<void>((resolve, reject) => {
      connection.request(write.sync().take(), {
        message: () => undefined,
        done: (error) => (error === undefined ? resolve() : reject(error)),
      });
    }).finally(() => connection.end());
  }

  /** Runs COPY … FROM STDIN on a new connection to the node, and returns the number of rows. */
  async copyIn(node: number, sql: string, data: Iterable<Buffer>): Promise<number> {
    const connection = await this.#rawConnection(node);
    const write = new FrontendWriter();
    let rows = 0;
    const answered = new Promise<void>((resolve, reject) => {
      connection.request(write.query(sql).take(), {
        message: (type, bytes, start, end) => {
          if (type === Backend.commandComplete) rows = Number(bytes.toString('latin1', start + 10, end - 1));
        },
        done: (error) => (error === undefined ? resolve() : reject(error)),
      });
    });
    // An error may arrive while data is still being sent. It is thrown by the await below.
    answered.catch(() => undefined);
    for (const piece of data) if (!connection.write(write.copyData(piece).take())) await connection.drained();
    connection.write(write.copyDone().take());
    try {
      await answered;
      return rows;
    } finally {
      connection.end();
    }
  }

  /** Runs COPY … TO STDOUT on the node, and returns the data. */
  async copyOut(node: number, sql: string): Promise<Buffer> {
    const connection = await this.#rawConnection(node);
    const pieces: Buffer[] = [];
    await new Promise<void>((resolve, reject) => {
      connection.request(new FrontendWriter().query(sql).take(), {
        message: (type, bytes, start, end) => {
          if (type === Backend.copyData) pieces.push(Buffer.from(bytes.subarray(start + 5, end)));
        },
        done: (error) => (error === undefined ? resolve() : reject(error)),
      });
    });
    connection.end();
    return Buffer.concat(pieces);
  }

  async #rawConnection(node: number): Promise<ServerConnection> {
    const { hostname: host, port } = new URL(this.cluster.node(node).uri);
    const connection = await ServerConnection.connect({
      host,
      port: Number(port),
      user: this.cluster.role,
      database: this.cluster.database,
      applicationName: 'copy',
      settings: { ...UNPINNED, synchronous_commit: 'remote_apply' },
    });
    await connection.query('RESET search_path');
    return connection;
  }

  /** Runs the statements as one transaction. Returns the database error, or undefined if they succeed. */
  async refusal(node: number, ...statements: readonly string[]): Promise<pg.DatabaseError | undefined> {
    try {
      await this.on(node, ...statements);
      return undefined;
    } catch (error) {
      if (error instanceof pg.DatabaseError) return error;
      throw error;
    }
  }

  /** Runs a query on every node, and asserts that the results are equal. Returns the rows as arrays of text. */
  async rows(sql: string): Promise<(string | null)[][]> {
    const all = await Promise.all(
      this.clients.map(async (client) => {
        const { rows } = await client.query<(string | null)[]>({ text: sql, rowMode: 'array', types: AS_TEXT });
        return rows;
      }),
    );
    for (const rows of all) expect(rows).toEqual(all[0]);
    return all[0];
  }

  /** Returns the report of `pgmm verify`, or no lines if the nodes are equal. */
  async differences(waitMs = 20_000): Promise<readonly string[]> {
    const all = targetsOfPlayground(this.cluster.dir);
    // The other databases of a shared cluster are not this file's.
    const own = { targets: all.targets, databases: [this.cluster.database], isCluster: false };
    const report = await verify(this.cluster instanceof SharedCluster ? own : all, { waitMs });
    return report.same ? [] : formatReport(report);
  }

  /** Asserts that all nodes have the same data and schema, and no leftovers. */
  async expectSame(waitMs?: number): Promise<void> {
    expect(await this.differences(waitMs)).toEqual([]);
  }

  async stop(): Promise<void> {
    const cluster = this.#cluster;
    this.#cluster = undefined;
    await Promise.all(this.clients.map((client) => client.end()));
    await cluster?.stop();
  }
}

const startOwn = async (options: ClusterOptions): Promise<TestCluster> =>
  (await startCluster({ relays: false, ...options })).ready();

function forSuite<Cluster extends RunningCluster>(start: () => Promise<Cluster>): Fixture<Cluster> {
  const fixture = new Fixture<Cluster>();
  beforeAll(async () => fixture.open(await start()));
  afterAll(() => fixture.stop());
  return fixture;
}

/** Gives the tests of the enclosing suite a cluster of their own. */
export const useCluster = (options: ClusterOptions = {}): Fixture => forSuite(() => startOwn(options));

/** Gives the tests of the enclosing suite a new database in a cluster that the files of test/quick share. */
export const useDatabase = (options?: SharedOptions): Fixture<SharedCluster> =>
  forSuite(() => SharedCluster.createDatabase(options));

async function turnFsyncOff(uri: string): Promise<void> {
  const client = await openClient(uri);
  await client.query('ALTER SYSTEM SET fsync = off');
  await client.query('SELECT pg_reload_conf()');
  await client.end();
}

async function connect(uri: string): Promise<pg.Client> {
  // Some tests stop the server or the proxy while a client is connected.
  const client = await openClient(uri, { mayBeLost: true });
  await client.query('SET synchronous_commit = remote_apply');
  return client;
}
