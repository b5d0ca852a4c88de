import { readFileSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { startCluster } from '../../support/cluster.ts';
import type { TestCluster } from '../../support/cluster.ts';
import { openClient } from '../../support/clients.ts';

const NODES = [1, 2, 3];
const TRANSACTIONS = 20;
const CLIENTS = 16;
/** Matches a log line, and captures the application name and the statement's first words or the called function. */
const LOGGED = /^\[(.*?)\] LOG: {2}(?:statement|execute [^:]*|fastpath function call): "?(\w+(?: [\w.]*)?)/;

/** Counts the statements, messages and disk writes of a transaction. Unlike timings, counts hold on a busy machine. */
describe('what a write costs', () => {
  let cluster: TestCluster;

  beforeAll(async () => {
    cluster = await (await startCluster({ relays: false })).ready();
    // Like most real tables, this table has a sequence, although the measured statements do not use it.
    await on(
      1,
      'CREATE TABLE t (id serial PRIMARY KEY, n int)',
      'INSERT INTO t SELECT i, 0 FROM generate_series(1, 400) i',
    );
    for (const node of NODES)
      await directly(
        node,
        `ALTER SYSTEM SET log_line_prefix = '[%a] '`,
        `ALTER SYSTEM SET log_statement = 'all'`,
        'SELECT pg_reload_conf()',
      );
  });
  afterAll(() => cluster.stop());

  async function query(uri: string, statements: readonly string[]): Promise<Record<string, unknown>[]> {
    const client = await openClient({ connectionString: uri, application_name: 'app' });
    let rows: Record<string, unknown>[] = [];
    for (const sql of statements) ({ rows } = await client.query<Record<string, unknown>>(sql));
    await client.end();
    return rows;
  }
  const on = (node: number, ...statements: string[]) => query(cluster.node(node).uri, statements);
  const directly = (node: number, ...statements: string[]) => query(cluster.node(node).postgresUri, statements);

  /** Returns the statements in the node's PostgreSQL log, each as the application name and its first words. */
  const ran = (node: number): string[] =>
    readFileSync(new PlaygroundDirectory(cluster.dir).node(node).postgresLog, 'utf8')
      .split('\n')
      .flatMap((line) => LOGGED.exec(line)?.slice(1, 3).join(' ') ?? []);

  /** Counts each statement of the commit path per transaction. Periodic background queries are ignored. */
  function perTransaction(statements: readonly string[]): Record<string, number> {
    const counts: Record<string, number> = {};
    for (const one of statements)
      if (/^(app (BEGIN|UPDATE|SELECT multimaster|probe|PREPARE)|pgmm (apply|committer))/.test(one))
        counts[one] = (counts[one] ?? 0) + 1 / TRANSACTIONS;
    return counts;
  }

  const metric = async (node: number, name: string): Promise<number> => {
    const page = await (await fetch(cluster.node(node).metrics)).text();
    return Number(new RegExp(`^${name} (.*)$`, 'm').exec(page)?.[1]);
  };

  const updates = (from: number): string[] =>
    Array.from({ length: TRANSACTIONS }, (_, i) => `UPDATE t SET n = n + 1 WHERE id = ${from + i}`);

  it('is few statements on each node, for one client', async () => {
    const everywhere = 'SET synchronous_commit = remote_apply';
    await on(1, everywhere, ...updates(1));
    const before = NODES.map((node) => ran(node).length);
    await on(1, everywhere, ...updates(1));
    const [origin, ...peers] = NODES.map((node, i) => perTransaction(ran(node).slice(before[i])));
    const commit = {
      'pgmm committer BEGIN': 1,
      'pgmm committer SELECT pg_catalog.pg_replication_origin_xact_setup': 1,
      'pgmm committer COMMIT': 1,
      'pgmm committer COMMIT PREPARED': 1,
    };
    const close = (counts: Record<string, number>): Record<string, unknown> =>
      Object.fromEntries(Object.entries(counts).map(([what, count]) => [what, expect.closeTo(count)]));
    const asked = { 'app SELECT multimaster.probe': 1 / TRANSACTIONS, 'app probe': 1 - 1 / TRANSACTIONS };
    const client = { 'app BEGIN READ': 1, 'app UPDATE t': 1, ...asked };
    expect(origin).toEqual(close({ ...client, 'app PREPARE TRANSACTION': 1, ...commit }));
    const replay = { 'pgmm apply BEGIN': 1, 'pgmm apply UPDATE ONLY': 1, 'pgmm apply PREPARE TRANSACTION': 1 };
    const logicalMessage = { 'pgmm apply SELECT pg_catalog.pg_logical_emit_message': 1 };
    // A replay checks once per table and transaction that it may still write the table under the proxy's role.
    const check = { 'pgmm apply LOCK TABLE': 1, 'pgmm apply SELECT multimaster.check_role': 1 };
    for (const peer of peers) expect(peer).toEqual(close({ ...check, ...replay, ...logicalMessage, ...commit }));
  });

  it.each([
    ['transaction-level locks', 'SELECT pg_advisory_xact_lock(1), pg_advisory_xact_lock_shared(2)', true],
    ['locks of both levels', 'SELECT pg_advisory_lock(1), pg_advisory_xact_lock(2)', false],
    ['one key at both levels', 'SELECT pg_advisory_xact_lock(1); SELECT pg_advisory_lock(1)', false],
    [
      'a lock that a DO block takes again',
      `SAVEPOINT s; SELECT pg_advisory_xact_lock(1); ROLLBACK TO s; DO 'BEGIN PERFORM pg_advisory_lock(1); END'`,
      false,
    ],
  ])('is a query of pg_locks only if an advisory lock may outlast it, with %s', async (_what, sql, isReleased) => {
    const { postgresLog } = new PlaygroundDirectory(cluster.dir).node(1);
    const queries = (): number => readFileSync(postgresLog, 'utf8').match(/^\[app\].*pg_locks/gm)?.length ?? 0;
    const client = await openClient({ connectionString: cluster.node(1).uri, application_name: 'app' });
    onTestFinished(() => client.end());
    const before = queries();
    for (const statement of ['BEGIN', sql, updates(1)[0], 'COMMIT']) await client.query(statement);
    expect(queries() === before).toBe(isReleased);
    const free = 'SELECT pg_try_advisory_xact_lock(1) AS first, pg_try_advisory_xact_lock(2) AS second';
    expect(await on(2, free)).toEqual([{ first: isReleased, second: true }]);
  });

  /**
   * Counts the announcements, votes and proposals of all nodes. Raft messages are omitted, as heartbeats depend on
   * time.
   */
  async function messages(): Promise<number[]> {
    const sent = async (type: string): Promise<number> => {
      const counts = await Promise.all(NODES.map((node) => metric(node, `pgmm_peer_messages_total{type="${type}"}`)));
      return counts.reduce((sum, count) => sum + (count || 0), 0);
    };
    return await Promise.all(['announce', 'vote', 'propose'].map(sent));
  }

  it.each([1, CLIENTS])(
    'is one announcement and one vote for each peer and decision, with %i clients',
    async (clients) => {
      const read = async () => [await metric(1, 'pgmm_group_transactions_count'), ...(await messages())];
      const before = await read();
      await Promise.all(Array.from({ length: clients }, (_, i) => on(1, ...updates(1 + i * TRANSACTIONS))));
      const [decisions, announcements, votes, proposals] = (await read()).map((count, i) => count - before[i]);
      // The ratios are approximate, because some messages are sent again if the machine stalls.
      for (const count of [announcements, votes]) expect(Math.round(count / decisions)).toBe(2);
      expect(proposals).toBeLessThan(1.5 * decisions);
    },
  );

  it('is one more message from each peer than with synchronous_commit = local', async () => {
    const reports = async (): Promise<number> => (await metric(2, 'pgmm_peer_messages_total{type="committed"}')) || 0;
    await on(1, 'SET synchronous_commit = remote_apply', updates(1)[0]);
    const before = await reports();
    await on(1, 'SET synchronous_commit = local', ...updates(1), 'RESET synchronous_commit', ...updates(1));
    expect((await reports()) - before).toBe(TRANSACTIONS);
  });

  /**
   * Returns the bytes of WAL per transaction on each node. Takes the minimum of several runs, because autovacuum also
   * writes WAL.
   */
  async function walOf(transactions: number, work: () => Promise<unknown>): Promise<number[]> {
    const position = `SELECT pg_current_wal_insert_lsn() - '0/0' AS bytes`;
    const positions = () => Promise.all(NODES.map(async (node) => Number((await directly(node, position))[0].bytes)));
    let least = NODES.map(() => Infinity);
    for (let run = 0; run < 4; run++) {
      const before = await positions();
      await work();
      least = (await positions()).map((after, i) => Math.min(least[i], (after - before[i]) / transactions));
    }
    return least;
  }

  it('is a few hundred bytes of WAL on each node, and less on the others where clients write together', async () => {
    const write = (i: number) => on(1, 'SET synchronous_commit = remote_apply', ...updates(1 + i * TRANSACTIONS));
    const alone = await walOf(TRANSACTIONS, () => write(0));
    const together = await walOf(CLIENTS * TRANSACTIONS, () =>
      Promise.all(Array.from({ length: CLIENTS }, (_, i) => write(i))),
    );
    for (const bytes of [...alone, together[0]]) expect(bytes).toBeLessThan(800);
    for (const bytes of together.slice(1)) expect(bytes).toBeLessThan(500);
  });

  it('is shared among clients that write at the same time', async () => {
    const read = async () => ({
      transactions: await metric(1, 'pgmm_group_transactions_sum'),
      entries: await metric(1, 'pgmm_group_transactions_count'),
      fsyncs: await metric(2, 'pgmm_raft_fsync_seconds_count'),
    });
    const before = await read();
    await Promise.all(Array.from({ length: CLIENTS }, (_, i) => on(1, ...updates(1 + i * TRANSACTIONS))));
    const after = await read();
    const transactions = after.transactions - before.transactions;
    const entries = after.entries - before.entries;
    expect(transactions).toBe(CLIENTS * TRANSACTIONS);
    expect(entries).toBeLessThan(transactions / 2);
    // Each log entry may need two flushes: one for the entry, and one to record that it is committed.
    expect(after.fsyncs - before.fsyncs).toBeLessThanOrEqual(2 * entries + 2);
  });
});
