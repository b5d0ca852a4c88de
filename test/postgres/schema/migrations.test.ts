import pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { endOf } from '../../support/lease-cases.ts';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const VOTE_SECONDS = 15;
const READ = 'SELECT FROM orders LIMIT 1';
const ADD = 'ALTER TABLE orders ADD note text';
/** A migration inside a function call, so that the proxy cannot see from the text which table it locks. */
const HIDDEN = `SELECT run('${ADD}')`;
/** A read that locks the table late, as a backend does that gets no processor time. */
const COUNT_LATE = `CREATE FUNCTION count_late() RETURNS bigint STABLE LANGUAGE plpgsql
  AS 'BEGIN PERFORM pg_sleep(0.4); RETURN (SELECT count(*) FROM orders); END'`;
const increment = (id: number): string => `UPDATE orders SET n = n + 1 WHERE id = ${id}`;

describe.each([0, 2])('a migration, with %i workers', (workers) => {
  const member = { vote_timeout: `${VOTE_SECONDS}s` };
  const c = useCluster({ settings: { member, session: { workers }, apply: { sessions: 2 } } });
  const opened: pg.Client[] = [];

  async function session(node: number, ...statements: readonly string[]): Promise<pg.Client> {
    const client = await c.connect(node);
    opened.push(client);
    for (const sql of statements) await client.query(sql);
    return client;
  }

  const pidOf = (client: pg.Client): number => (client as unknown as { processID: number }).processID;
  const finds = (node: number, sql: string): Promise<unknown> =>
    waitFor(`node ${node} has a row for ${sql}`, async () => (await c.on(node, sql)).rowCount! > 0);
  const sleeps = (node: number, client: pg.Client): Promise<unknown> =>
    finds(node, `SELECT FROM pg_stat_activity WHERE pid = ${pidOf(client)} AND wait_event = 'PgSleep'`);
  const queues = (node: number, count = 1): Promise<unknown> =>
    finds(node, `SELECT FROM pg_locks WHERE NOT granted AND relation = 'orders'::regclass HAVING count(*) >= ${count}`);
  const hasNote = async (): Promise<boolean> =>
    (await c.rows(`SELECT FROM pg_attribute WHERE attrelid = 'orders'::regclass AND attname = 'note'`)).length > 0;

  beforeAll(async () => {
    await c.on(1, `CREATE FUNCTION run(sql text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END'`);
    await c.on(1, `CREATE FUNCTION add_note() RETURNS void LANGUAGE plpgsql AS 'BEGIN ${ADD}; END'`);
    await c.on(1, COUNT_LATE);
  });
  beforeEach(async () => {
    await c.on(
      1,
      `CREATE TABLE orders (id int PRIMARY KEY, n int); CREATE INDEX by_n ON orders (n);
       CREATE TABLE lines (id int CONSTRAINT of_order REFERENCES orders); CREATE TABLE other (n int);
       INSERT INTO orders SELECT generate_series(1, 20), 0`,
    );
  });
  afterEach(async () => {
    await Promise.all(opened.splice(0).map((client) => client.end()));
    await c.on(1, 'DROP TABLE lines, orders, other');
  });
  afterAll(() => c.expectSame());

  it.each([
    ['another node', 2, ADD],
    ['its own node', 1, ADD],
    ['another node, from DO', 2, `DO $$ BEGIN ${ADD}; END $$`],
    ['another node, from a function', 2, 'SELECT add_note()'],
  ])('waits for a reader on %s, which then writes, as others do meanwhile', async (_name, node, sql) => {
    const reader = await session(node, 'BEGIN', READ);
    const client = await session(1);
    const migration = endOf(client.query(sql));
    await (node === 1 ? queues(1) : sleeps(1, client));
    for (const writer of [3, 2, 1]) await session(writer, 'BEGIN', READ, increment(1), 'COMMIT', increment(1));
    const waits = { pid: pidOf(client), relation: 'public.orders', blocking_node: node, blocking_pid: pidOf(reader) };
    await expect.poll(async () => (await c.on(1, 'TABLE multimaster.table_waits')).rows).toEqual([waits]);
    await reader.query(`${increment(1)}; COMMIT`);
    expect(await migration).toBe('ok');
    expect(await c.rows('SELECT n, note FROM orders WHERE id = 1')).toEqual([['7', null]]);
  });

  it('waits for a read on another node that was sent, but has not locked the table yet', async () => {
    const [reader, client] = [await session(2, 'BEGIN', 'SELECT 1'), await session(1, 'BEGIN')];
    const read = reader.query('SELECT count_late()');
    await sleeps(2, reader);
    const migration = endOf(client.query(ADD));
    await read;
    await expect.poll(async () => (await c.on(1, 'TABLE multimaster.table_waits')).rowCount).toBe(1);
    await reader.query(`${increment(1)}; COMMIT`);
    expect([await migration, await endOf(client.query('COMMIT'))]).toEqual(['ok', 'ok']);
  });

  it('fails at the statement by its timeout or NOWAIT, in both protocols, and leaves the reader alone', async () => {
    const reader = await session(2, 'BEGIN', READ);
    const client = await session(1, 'BEGIN', 'INSERT INTO other VALUES (1)', 'SAVEPOINT s');
    const statements = [
      ...[ADD, `DO $$ BEGIN ${ADD}; END $$`, 'LOCK orders', 'TRUNCATE orders CASCADE', 'DROP INDEX by_n'],
      ...['DROP TABLE lines', 'ALTER TABLE lines DROP CONSTRAINT of_order'],
    ];
    for (const [setting, text, sqlstate] of [
      ...statements.map((sql) => ['lock_timeout = 150', sql, '55P03']),
      ['lock_timeout = 0', 'LOCK orders NOWAIT', '55P03'],
      ['statement_timeout = 1000', ADD, '57014'],
      ['lock_timeout = 0', 'CREATE INDEX ON orders (n, id)', 'ok'],
    ]) {
      for (const extended of [{}, { queryMode: 'extended' }]) {
        await client.query(`SET LOCAL ${setting}`);
        expect([text, await endOf(client.query({ text, ...extended }))]).toEqual([text, sqlstate]);
        await client.query('ROLLBACK TO s');
      }
    }
    await client.query('COMMIT; SET lock_timeout = 150');
    expect(await endOf(client.query(HIDDEN))).toBe('55P03');
    await reader.query(`${READ}; COMMIT`);
    expect(await c.rows('TABLE other')).toEqual([['1']]);
  });

  it.each([
    ['pg_cancel_backend', ADD, '57014'],
    ['pg_terminate_backend', ADD, '57P01'],
    ['pg_cancel_backend', HIDDEN, '57014'],
    ['pg_terminate_backend', HIDDEN, '57P01'],
  ])('never commits after %s of %s', async (signal, sql, sqlstate) => {
    const reader = await session(2, 'BEGIN', READ);
    const client = await session(1);
    const migration = endOf(client.query(sql));
    await sleeps(1, client);
    await c.on(1, `SELECT ${signal}(${pidOf(client)})`);
    expect(await migration).toBe(sqlstate);
    await reader.query(`${READ}; COMMIT`);
    await c.on(3, increment(1));
    expect(await hasNote()).toBe(false);
  });

  it('keeps its place in the lock queue while all clients are on its node', async () => {
    const reader = await session(1, 'BEGIN', READ);
    const migration = (await session(1)).query(ADD);
    await queues(1);
    const later = (await session(1)).query('SELECT note FROM orders');
    await queues(1, 2);
    await reader.query(`${increment(1)}; COMMIT`);
    await migration;
    expect((await later).rowCount).toBe(20);
  });

  it('waits for pgmm verify without keeping writers from the table', async () => {
    const verify = new pg.Client({ connectionString: c.cluster.node(2).postgresUri, application_name: 'pgmm verify' });
    opened.push(verify);
    await verify.connect();
    await verify.query(`BEGIN; ${READ}`);
    const migration = (await session(1)).query(ADD);
    await finds(1, `SELECT FROM multimaster.table_waits WHERE blocking_pid = ${pidOf(verify)}`);
    await c.on(3, increment(1));
    await verify.query('COMMIT');
    await migration;
    expect(await hasNote()).toBe(true);
  });

  it('terminates a session of pgmm verify that keeps its replay waiting', async () => {
    const verify = new pg.Client({ connectionString: c.cluster.node(2).postgresUri, application_name: 'pgmm verify' });
    opened.push(verify);
    const ended = new Promise((resolve) => verify.on('error', resolve));
    await verify.connect();
    await verify.query(`BEGIN; ${READ}`);
    await session(1, HIDDEN);
    expect(await ended).toMatchObject({ code: '57P01' });
    expect(await hasNote()).toBe(true);
  });

  it('takes no snapshot while LOCK TABLE waits', async () => {
    const writer = await session(2, 'BEGIN', increment(1));
    const client = await session(1, 'BEGIN ISOLATION LEVEL REPEATABLE READ');
    const locked = client.query('LOCK orders IN SHARE MODE');
    await finds(1, `SELECT FROM pg_stat_activity WHERE query LIKE '/* LOCK orders%'`);
    await writer.query('COMMIT');
    await locked;
    expect((await client.query('SELECT n FROM orders WHERE id = 1')).rows).toEqual([{ n: 1 }]);
  });

  it('ends a deadlock with a transaction of another node', async () => {
    const writer = await session(2, 'BEGIN', increment(1));
    const client = await session(1, 'BEGIN', increment(2));
    const ends = [client.query(`${ADD}; COMMIT`), writer.query(`${increment(2)}; COMMIT`)].map(endOf);
    expect((await Promise.all(ends)).sort()).toEqual(['40P01', 'ok']);
  });

  it('commits beside blocks that read and then write on all nodes', async () => {
    const state = { isDone: false };
    const requests = [1, 2, 3].map(async (node) => {
      const client = await session(node);
      const extended = node === 3 && { queryMode: 'extended' };
      let count = 0;
      for (; !state.isDone; count++)
        for (const text of ['BEGIN', READ, increment(node), 'COMMIT']) await client.query({ text, ...extended });
      return count;
    });
    const migrate = async (): Promise<void> => {
      for (let i = 0; i < 6; i++) {
        const sql = `ALTER TABLE orders ADD c${i} int`;
        await session(1 + (i % 3), 'BEGIN', i % 2 === 0 ? sql : `DO $$ BEGIN EXECUTE '${sql}'; END $$`, 'COMMIT');
      }
    };
    const [counts] = await Promise.all([Promise.all(requests), migrate().finally(() => (state.isDone = true))]);
    expect(await c.rows('SELECT n FROM orders WHERE id <= 3 ORDER BY id')).toEqual(counts.map((n) => [String(n)]));
  });

  it('lets other tables be written while more replays wait than there are apply sessions', async () => {
    const reader = await session(2, 'BEGIN', READ);
    const client = await session(2);
    const migration = endOf(client.query(HIDDEN));
    await queues(2);
    const writers = await Promise.all([1, 2, 3, 4, 5].map((id) => session(1, 'BEGIN', increment(id))));
    const commits = writers.map((writer) => endOf(writer.query('COMMIT')));
    await queues(2, 3);
    await finds(2, `SELECT FROM pg_locks WHERE pid = ${pidOf(client)} AND now() - waitstart > '${VOTE_SECONDS + 5}s'`);
    await c.on(3, 'INSERT INTO other VALUES (1)');
    expect((await c.on(1, `SELECT FROM multimaster.events WHERE kind = 'excluded'`)).rowCount).toBe(0);
    await c.on(2, `SELECT pg_cancel_backend(${pidOf(client)})`);
    expect(await Promise.all([migration, ...commits])).toEqual(['57014', 'ok', 'ok', 'ok', 'ok', 'ok']);
    await reader.query('COMMIT');
  });
});
