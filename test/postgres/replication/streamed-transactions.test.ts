/** Transactions that PostgreSQL decodes while they run, on a server whose other databases are in use. */
import pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const documents = (first: number, last: number, bytes = 96_000): string =>
  `INSERT INTO t SELECT i, repeat('x', ${bytes}) FROM generate_series(${first}, ${last}) i`;

const tables = (kind: string, prefix: string, length = 10): string =>
  Array.from({ length }, (_, i) => `CREATE ${kind} ${prefix}${i} (id serial PRIMARY KEY, s text UNIQUE)`).join(';');

describe.each(BOTH_VERSIONS)('on $name', ({ postgresBin }) => {
  const c = useCluster({ postgresBin, asSuperuser: true });
  /** Connections to node 1: `other` is a client of another database, and `server` bypasses the proxy. */
  let other: pg.Client;
  let server: pg.Client;

  beforeAll(async () => {
    await c.on(1, 'CREATE DATABASE other');
    other = new pg.Client(new URL('/other', c.cluster.node(1).uri).href);
    server = new pg.Client(c.cluster.node(1).postgresUri);
    await Promise.all([other.connect(), server.connect()]);
    for (const client of [c.client(1), other])
      await client.query('CREATE TABLE t (id int PRIMARY KEY, s text); ALTER TABLE t ALTER s SET STORAGE EXTERNAL');
  });
  afterAll(async () => {
    await Promise.all([other.end(), server.end()]);
  });
  beforeEach(async () => {
    // The write also starts the decoder of an idle database.
    for (const client of [c.client(1), other]) await client.query('TRUNCATE t');
  });

  /** Waits until the walsenders of node 1 have decoded all that was written, by open transactions too. */
  async function decoded(): Promise<void> {
    const { rows } = await server.query<{ lsn: string }>(`SELECT pg_logical_emit_message(true, 'test', '') AS lsn`);
    const behind = `SELECT FROM pg_stat_replication WHERE application_name LIKE '%decoder' AND sent_lsn < $1`;
    await waitFor('the WAL is decoded', async () => (await server.query(behind, [rows[0].lsn])).rowCount === 0);
  }

  it.each([
    ['creates temporary tables', (i: number) => tables('TEMP TABLE', `a${i}_`)],
    ['creates tables', (i: number) => tables('TABLE', `b${i}_`)],
    ['creates and drops schemas', () => `CREATE SCHEMA s; ${tables('TABLE', 's.c')}; DROP SCHEMA s CASCADE`],
  ])('a transaction keeps its rows while another database %s', async (_name, sql) => {
    await c.on(1, `BEGIN; ${documents(1, 20)}`);
    await decoded();
    // Each commit adds its invalidation messages to the open transaction, in every decoder.
    for (let i = 0; i < 8; i++) await other.query(sql(i));
    await decoded();
    await c.on(1, `${documents(21, 21, 1)}; COMMIT`);
    expect(await c.rows('SELECT count(*) FROM t')).toEqual([['21']]);
  });

  it('migrations of two databases keep their own rows', async () => {
    for (const sql of ['BEGIN', documents(1, 20), tables('TABLE', 'd', 40), documents(21, 30), 'COMMIT']) {
      for (const client of [c.client(1), other]) await client.query(sql);
      await decoded();
    }
    expect(await c.rows('SELECT count(*) FROM t')).toEqual([['30']]);
    await c.expectSame();
  });

  // PostgreSQL does not report the abort of a subtransaction that has spilled more than 4,096 changes to disk. This
  // value has enough TOAST chunks to exceed that limit.
  const spilled = (id: number): string => documents(id, id, 9_000_000);
  const small = (id: number): string => documents(id, id, 1);
  const ids = async (): Promise<unknown> => (await c.rows('SELECT id FROM t ORDER BY id')).flat().map(Number);

  it.each([
    ['before another row', [`SAVEPOINT a; ${spilled(2)}`, `ROLLBACK TO a; ${small(3)}`], [1, 3]],
    ['before COMMIT', [`SAVEPOINT a; ${spilled(2)}`, 'ROLLBACK TO a'], [1]],
    ['with its parent', [`SAVEPOINT a; SAVEPOINT b; ${spilled(2)}; RELEASE b`, `ROLLBACK TO a; ${small(3)}`], [1, 3]],
    ['without its parent', [`SAVEPOINT a; ${small(2)}; SAVEPOINT b; ${spilled(3)}`, 'ROLLBACK TO b'], [1, 2]],
    ['with a child', [`SAVEPOINT a; ${spilled(2)}`, `SAVEPOINT b; ${spilled(3)}`, 'ROLLBACK TO a'], [1]],
    ['and written again', [`SAVEPOINT a; ${spilled(2)}`, `ROLLBACK TO a; ${spilled(2)}`, 'RELEASE a'], [1, 2]],
  ])('no node gets a large value that is rolled back %s', async (_name, steps, kept) => {
    for (const sql of [`BEGIN; ${small(1)}`, ...steps, 'COMMIT']) {
      await c.on(1, sql);
      await decoded();
    }
    expect(await ids()).toEqual(kept);
  });

  it('no node gets a large value that a deferred trigger rolls back during COMMIT', async () => {
    await c.on(
      1,
      'CREATE TABLE gate ()',
      'CREATE TABLE deferring (id int PRIMARY KEY)',
      `CREATE FUNCTION write_and_fail() RETURNS trigger LANGUAGE plpgsql AS $$
       BEGIN ${spilled(2)}; PERFORM FROM gate; RAISE 'undone'; EXCEPTION WHEN raise_exception THEN RETURN NULL; END $$`,
      `CREATE CONSTRAINT TRIGGER late AFTER INSERT ON deferring INITIALLY DEFERRED
       FOR EACH ROW EXECUTE FUNCTION write_and_fail()`,
    );
    await c.on(1, `BEGIN; ${small(1)}; INSERT INTO deferring VALUES (1)`);
    const holder = await c.direct(1);
    await holder.query('BEGIN; LOCK gate');
    const commit = c.on(1, 'COMMIT');
    const waiting = `SELECT FROM pg_locks WHERE relation = 'gate'::regclass AND NOT granted AND pid IN (
      SELECT pid FROM pg_stat_activity WHERE backend_xid IS NOT NULL)`;
    await waitFor('the trigger has written', async () => (await server.query(waiting)).rowCount === 1);
    await decoded();
    await holder.end();
    await commit;
    expect(await ids()).toEqual([1]);
  });
});
