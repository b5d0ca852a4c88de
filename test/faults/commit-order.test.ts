import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { parse, stringify } from 'yaml';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { restartProxy } from '../support/committers.ts';
import { pace } from '../support/pace.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 120_000 };
const CLIENTS = 6;
const ROUNDS = 3;

/**
 * The errors that a client may get when its node's proxy or PostgreSQL is killed: the connection ends, the node cannot
 * write, or the outcome is unknown.
 */
const OF_A_KILLED_NODE = ['ECONNREFUSED', 'ECONNRESET', 'EPIPE', 'ended', '57P01', '57P03', '08006', '08007', '40001'];

/**
 * Returns the SQLSTATE or system error code, or `ended` if node-postgres reports a closed connection without a code.
 */
function codeOf(error: unknown): string {
  const { code, message } = error as Error & { code?: string };
  return code ?? (/^Connection terminated|not queryable$/.test(message) ? 'ended' : message);
}

/** The node to which a writer connects. */
interface Target {
  readonly uri: () => string;
  /** Whether the injected faults explain an error code. */
  readonly explains: (code: string) => boolean;
  readonly takesWrites: () => Promise<boolean>;
}

/**
 * Inserts rows in a loop and records the acknowledged IDs. Reconnects when the connection breaks, and stops at an error
 * that no injected fault explains.
 */
class Writer {
  readonly acknowledged: number[] = [];
  unexplained: unknown;
  readonly #target: Target;
  readonly #next: () => number;
  #stopped = false;
  #done: Promise<void> | undefined;

  constructor(target: Target, next: () => number) {
    this.#target = target;
    this.#next = next;
  }

  start(): void {
    this.#done = this.#run();
  }

  async #run(): Promise<void> {
    while (!this.#stopped) {
      const client = new pg.Client({ connectionString: this.#target.uri() });
      // A connection error also fails the current query, or the next query if none is running.
      client.on('error', () => undefined);
      try {
        await client.connect();
        while (!this.#isStopped) await this.#insert(client);
      } catch (error) {
        if (!this.#target.explains(codeOf(error))) {
          this.unexplained = error;
          return;
        }
        await waitFor('the node takes writes', () => this.#isStopped || this.#target.takesWrites(), {
          ...PATIENCE,
          everyMs: 250,
        });
      } finally {
        // Do not await the close, because a broken connection never answers.
        void client.end();
      }
    }
  }

  /** A getter, because TypeScript would keep its narrowing of `#stopped` across an await. */
  get #isStopped(): boolean {
    return this.#stopped;
  }

  async #insert(client: pg.Client): Promise<void> {
    const id = this.#next();
    await client.query('INSERT INTO t VALUES ($1)', [id]);
    this.acknowledged.push(id);
    await pace();
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#done;
  }
}

describe('nodes that commit in the order "relaxed"', () => {
  let cluster: TestCluster;
  let id = 0;
  let writers: Writer[] = [];
  /** The nodes whose proxy or PostgreSQL has been killed since the writers began. */
  const killed = new Set<number>();

  beforeAll(async () => {
    cluster = await (await startCluster({ relays: false })).ready();
    await setOrder(1, { order: 'relaxed', committers: 4 });
    await setOrder(2, { order: 'relaxed', committers: 3 });
    await ask(1, 'CREATE TABLE t (id int PRIMARY KEY)');
  });
  afterEach(async () => {
    await Promise.all(writers.map((writer) => writer.stop()));
  });
  afterAll(() => cluster.stop());

  const back = (node: number) => waitFor(`node ${node} is back`, () => isReady(cluster, node), PATIENCE);

  async function kill(node: number, what: string): Promise<void> {
    killed.add(node);
    await cluster.dev('kill', String(node), what);
  }

  function configure(node: number, commit: object): void {
    const file = join(cluster.dir, `node${node}`, 'pgmm.yaml');
    writeFileSync(file, stringify({ ...(parse(readFileSync(file, 'utf8')) as object), commit }));
  }

  async function restart(node: number): Promise<boolean> {
    killed.add(node);
    return restartProxy(cluster, node);
  }

  async function setOrder(node: number, commit: object): Promise<void> {
    configure(node, commit);
    // A proxy does not use new committers while work that began before their creation is in progress, so it may need
    // another restart.
    while (!(await restart(node)));
  }

  async function ask(node: number, sql: string, direct = false): Promise<string[][]> {
    const { uri, postgresUri } = cluster.node(node);
    const client = await openClient(direct ? postgresUri : uri);
    try {
      return (await client.query<string[]>({ text: sql, rowMode: 'array' })).rows;
    } finally {
      await client.end();
    }
  }

  function write(nodes: readonly number[]): void {
    writers = Array.from({ length: CLIENTS }, (_, i) => {
      const node = nodes[i % nodes.length];
      // The clients of a surviving node may see a pause, but no error.
      const explains = (code: string) => killed.has(node) && OF_A_KILLED_NODE.includes(code);
      const target = {
        uri: () => cluster.node(node).uri,
        explains,
        takesWrites: () => isReady(cluster, node),
      };
      return new Writer(target, () => ++id);
    });
    killed.clear();
    for (const writer of writers) writer.start();
  }

  const unexplained = () => writers.flatMap((writer) => (writer.unexplained === undefined ? [] : [writer.unexplained]));
  const written = () => writers.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0);

  async function more(count: number): Promise<void> {
    const before = written();
    await waitFor(`${count} more commits`, () => written() >= before + count || unexplained().length > 0, PATIENCE);
    expect(unexplained()).toEqual([]);
  }

  /** Expects that all nodes are equal, have every acknowledged row, and have no prepared transaction left. */
  async function expectAllThere(): Promise<void> {
    await Promise.all(writers.map((writer) => writer.stop()));
    expect(unexplained()).toEqual([]);
    const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 60_000 });
    expect(report.differences).toEqual([]);
    const acknowledged = writers.flatMap((writer) => writer.acknowledged);
    for (const node of [1, 2, 3]) {
      const there = new Set((await ask(node, 'SELECT id FROM t')).map(([one]) => Number(one)));
      expect(acknowledged.filter((one) => !there.has(one))).toEqual([]);
      expect(await ask(node, 'SELECT gid FROM pg_prepared_xacts', true)).toEqual([]);
    }
  }

  async function origins(node: number): Promise<string[]> {
    const used = `SELECT external_id FROM pg_replication_origin_status WHERE remote_lsn > '0/0' ORDER BY 1`;
    const names = (await ask(node, used, true)).map(([name]) => name);
    return names.filter((name) => name.includes('of')).map((name) => name.replace(/.*_/, ''));
  }

  it('use one replication origin for each configured committer', async () => {
    write([1, 2, 3]);
    await more(500);
    await expectAllThere();
    expect(await origins(1)).toEqual(['0of4', '1of4', '2of4', '3of4']);
    expect(await origins(2)).toEqual(['0of3', '1of3', '2of3']);
    expect(await origins(3)).toEqual([]);
  });

  it('know exactly what is committed after PostgreSQL or the proxy has crashed', async () => {
    for (let round = 0; round < ROUNDS; round++) {
      write([1, 2, 3]);
      await more(200);
      const what = ['postgres', 'both', 'proxy'][round % 3];
      await kill(1, what);
      await cluster.dev('start', '1', what);
      await back(1);
      await more(100);
      await expectAllThere();
    }
  });

  it('serve as donors for an absent node, and catch up themselves', async () => {
    await kill(3, 'both');
    write([1, 2]);
    await more(500);
    // Only a third of the clients keep writing, because catch-up must outpace them on a machine that runs all nodes.
    await Promise.all(writers.slice(2).map((writer) => writer.stop()));
    await cluster.dev('start', '3', 'both');
    await back(3);
    await kill(1, 'both');
    await more(100);
    await cluster.dev('start', '1', 'both');
    await back(1);
    await expectAllThere();
  });

  it('commit in strict order while a transaction older than the committers is open', async () => {
    const older = await openClient(cluster.node(3).postgresUri);
    await older.query('BEGIN; SELECT pg_current_xact_id()');
    configure(3, { order: 'relaxed', committers: 2 });
    for (let start = 1; start <= 2; start++) {
      expect(await restart(3)).toBe(false);
      write([1, 2, 3]);
      await more(50);
      await expectAllThere();
      expect(await origins(3)).toEqual([]);
    }
    await older.query('ROLLBACK');
    await older.end();
    expect(await restart(3)).toBe(true);
    write([1, 2, 3]);
    await more(50);
    await expectAllThere();
    expect(await origins(3)).toEqual(['0of2', '1of2']);
  });

  it('can return to the order "strict", and change the number of committers', async () => {
    write([1, 2, 3]);
    await more(100);
    await setOrder(1, { order: 'strict' });
    await setOrder(2, { order: 'relaxed', committers: 5 });
    await more(100);
    await expectAllThere();
  });
});
