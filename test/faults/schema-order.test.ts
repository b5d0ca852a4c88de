import pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { WITH_WORKERS, type ClusterOptions } from '../support/cluster.ts';
import { Fixture } from '../support/fixture.ts';
import { NO_LEASE } from '../support/running-cluster.ts';
import { waitFor } from '../support/wait-for.ts';

const SETUP = `DROP SCHEMA IF EXISTS live, staged, former, types CASCADE;
  CREATE SCHEMA live; CREATE SCHEMA staged; CREATE SCHEMA types;
  CREATE TYPE types.state AS ENUM ('open'); CREATE DOMAIN types.states AS types.state[];
  CREATE TYPE types.pair AS (a int, b int); CREATE TABLE types.shape (a int);
  CREATE FUNCTION types.one() RETURNS int RETURN 1;
  CREATE TABLE live.t (id int PRIMARY KEY, s types.state DEFAULT 'open'); CREATE TABLE staged.t (LIKE live.t);
  CREATE TABLE live.u (states types.states, pair types.pair, shape types.shape)`;
const INSERT = 'INSERT INTO live.t VALUES (1)';
const SWAP = 'ALTER SCHEMA live RENAME TO former; ALTER SCHEMA staged RENAME TO live';
const RENAME = `ALTER TYPE types.state RENAME VALUE 'open' TO 'new'`;
const GRANT = 'GRANT SELECT ON ALL TABLES IN SCHEMA live TO PUBLIC';
const CREATE = 'CREATE TABLE live.later (a int DEFAULT types.one())';
/** In PostgreSQL 18.6, a rename of the function itself waits for CREATE, which has locked it. */
const HIDE_FUNCTION = 'ALTER SCHEMA types RENAME TO former';
const IS_GRANTED = `SELECT has_table_privilege('public', 'live.later', 'SELECT')`;
const nested = (sql: string): string => `DO $$ BEGIN EXECUTE $e$${sql}$e$; END $$`;

let c: Fixture;
const sessions: pg.Client[] = [];

function useCluster(options: ClusterOptions): void {
  beforeAll(async () => {
    c = await Fixture.start(options);
  });
  beforeEach(async () => {
    await c.on(1, SETUP);
  });
  afterEach(() => Promise.all(sessions.splice(0).map((one) => one.end())));
  afterAll(() => c.stop());
}

async function session(node: number, ...statements: string[]): Promise<pg.Client> {
  const client = await c.connect(node);
  sessions.push(client);
  for (const sql of statements) await client.query(sql);
  return client;
}

const outcome = (client: pg.Client, sql: string): Promise<string> =>
  client.query(sql).then(
    () => 'done',
    (error: unknown) => (error as pg.DatabaseError).code ?? String(error),
  );

/** Starts a statement, and returns when it has ended or its backend shows a wait. */
async function start(node: number, sql: string): Promise<{ waits: boolean; end: Promise<string> }> {
  const client = await session(node);
  const { pid } = (await client.query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows[0];
  let waits = true;
  const end = outcome(client, sql).finally(() => (waits = false));
  const shown = `SELECT FROM pg_stat_activity WHERE pid = ${pid}
    AND (wait_event = 'relation' OR query ~ 'waiting for (a table lock|another schema change)')`;
  await waitFor('the statement ends or waits', async () => !waits || (await c.on(node, shown)).rowCount === 1);
  return { waits, end };
}

async function expectOrdered(first: string, node: number, second: string): Promise<void> {
  const open = await session(1, 'BEGIN', first);
  const { waits, end } = await start(node, second);
  expect([waits, await outcome(open, 'COMMIT'), await end]).toEqual([true, 'done', 'done']);
}

describe('a schema change beside an open transaction', () => {
  useCluster(WITH_WORKERS);

  describe.each([1, 2])('on node %i waits', (node) => {
    it.each([
      [SWAP, INSERT, 'SELECT id FROM former.t', '1'],
      [RENAME, INSERT, 'SELECT s FROM live.t', 'new'],
      [nested(RENAME), `INSERT INTO live.u VALUES ('{open}')`, 'SELECT states FROM live.u', '{new}'],
      [
        'ALTER TYPE types.pair DROP ATTRIBUTE a',
        `INSERT INTO live.u (pair) VALUES ('(1,2)')`,
        'SELECT pair FROM live.u',
        '(2)',
      ],
      [
        'ALTER TABLE types.shape ADD b int',
        `INSERT INTO live.u (shape) VALUES ('(1)')`,
        'SELECT shape FROM live.u',
        '(1,)',
      ],
      [CREATE, GRANT, IS_GRANTED, 'f'],
      ['ALTER DEFAULT PRIVILEGES IN SCHEMA live GRANT SELECT ON TABLES TO PUBLIC', CREATE, IS_GRANTED, 'f'],
      ['ALTER FUNCTION types.one RENAME TO uno', CREATE, 'SELECT types.uno() + count(*) FROM live.later', '1'],
      [CREATE, 'DROP TABLE IF EXISTS live.later', 'SELECT count(*) FROM live.later', '0'],
    ])('in %s, for %s', async (second, first, query, value) => {
      await expectOrdered(first, node, second);
      expect(await c.rows(query)).toEqual([[value]]);
    });
  });

  it.each([
    [`ALTER TYPE types.state ADD VALUE 'closed'`, INSERT],
    ['ALTER SCHEMA live OWNER TO CURRENT_USER', INSERT],
    [RENAME, 'SELECT FROM live.t'],
    ['CREATE TABLE staged.later (a int)', GRANT],
  ])('does not wait in %s, for %s', async (second, first) => {
    const open = await session(1, 'BEGIN', first);
    const { waits, end } = await start(1, second);
    expect([waits, await outcome(open, 'COMMIT'), await end]).toEqual([false, 'done', 'done']);
  });

  it('lets a writer use the tables of a waiting rename in any order', async () => {
    const open = await session(1, 'BEGIN', 'INSERT INTO live.u DEFAULT VALUES');
    const { waits, end } = await start(1, `BEGIN; ${nested(RENAME)}; COMMIT`);
    expect([waits, await outcome(open, `${INSERT}; COMMIT`), await end]).toEqual([true, 'done', 'done']);
  });

  it.each([
    [1, 'regclass', 'live.t', SWAP],
    [2, 'regclass', 'live.t', SWAP],
    [2, 'regclass', 'live.t', 'DROP TABLE live.t; CREATE TABLE live.t ()'],
    [1, 'regproc', 'types.one', nested('\nDROP FUNCTION types.one; CREATE FUNCTION types.one() RETURNS int RETURN 2')],
    [2, 'types.relation', 'live.t', SWAP],
    [1, 'types.relations', '{live.t}', SWAP],
    [2, 'types.relation[]', '{live.t}', SWAP],
    [1, 'types.named', '(1,live.t)', SWAP],
    [2, 'types.span', '[live.t,)', SWAP],
  ])('on node %i fails the writer of a %s whose name it gives to another object', async (node, type, value, change) => {
    await c.on(
      1,
      `CREATE DOMAIN types.relation AS regclass; CREATE DOMAIN types.relations AS regclass[];
      CREATE TYPE types.named AS (n int); CREATE TYPE types.span AS RANGE (subtype = regclass);
      CREATE TABLE types.names (object ${type}); ALTER TYPE types.named ADD ATTRIBUTE relation regclass`,
    );
    const insert = `INSERT INTO types.names VALUES ('${value}')`;
    const open = await session(1, 'BEGIN', insert);
    await c.on(node, change);
    expect(await outcome(open, 'COMMIT')).toBe('40001');
    await open.query(`BEGIN; ${insert}`);
    await c.on(node, `${CREATE}; ALTER TABLE live.later DROP COLUMN a`);
    expect(await outcome(open, 'COMMIT')).toBe('done');
  });

  it.each([1, 2])('fails the writer of a regrole value whose role a function on node %i renames', async (node) => {
    const admin = new pg.Client(c.cluster.node(node).uri.replace(c.cluster.role, 'postgres'));
    sessions.push(admin);
    await admin.connect();
    await admin.query('DROP ROLE IF EXISTS a, b, former; CREATE ROLE a; CREATE ROLE b');
    await c.on(1, 'CREATE TABLE types.names (role regrole)');
    const open = await session(1, 'BEGIN', `INSERT INTO types.names VALUES ('a')`);
    await admin.query(nested('ALTER ROLE a RENAME TO former; ALTER ROLE b RENAME TO a'));
    expect(await outcome(open, 'COMMIT')).toBe('40001');
  });

  it('runs after its lock_timeout, and the other transaction then gets 40001', async () => {
    const open = await session(1, 'BEGIN', CREATE);
    await session(1, 'SET lock_timeout = 500', HIDE_FUNCTION);
    expect(await outcome(open, 'COMMIT')).toBe('40001');
    await c.expectSame();
  });
});

describe.each([
  ['the only member', { nodes: 2, witness: true }],
  ['two members of three', { nodes: 3 }],
])('%s', (_, options) => {
  useCluster({ ...options });

  async function whileAbsent(work: () => Promise<void>): Promise<void> {
    await c.cluster.dev('kill', String(options.nodes), 'proxy');
    await waitFor(
      'a write commits',
      async () => (await c.refusal(1, 'INSERT INTO types.shape VALUES (1)')) === undefined,
    );
    try {
      await work();
    } finally {
      await c.cluster.dev('start', String(options.nodes), 'proxy');
    }
    const ready = new URL('/readyz', c.cluster.node(options.nodes).metrics);
    await waitFor('the node has caught up', async () => (await fetch(ready)).ok);
    await c.expectSame();
  }

  it('orders schema changes, so that the absent node catches up', () =>
    whileAbsent(async () => {
      await expectOrdered(INSERT, 1, RENAME);
      await expectOrdered(GRANT, 1, `BEGIN; ${CREATE}; COMMIT`);
      const clients = await Promise.all([1, 1, options.nodes - 1].map((node) => session(node)));
      const ends = clients.map((one, i) => outcome(one, `BEGIN; CREATE TABLE live.n${i} (a int); COMMIT`));
      expect(await Promise.all(ends)).toEqual(['done', 'done', 'done']);
    }));

  it('refuses a schema change that the absent node could not replay', () =>
    whileAbsent(async () => {
      const open = await session(1, 'BEGIN', nested(CREATE));
      await session(1, NO_LEASE, HIDE_FUNCTION);
      expect(await outcome(open, 'COMMIT')).toBe('40001');
    }));
});
