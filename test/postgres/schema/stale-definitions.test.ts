/** Rows reach every node with their table's current definition, whatever a walsender has cached. */
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

/** A schema change, a later write, and the rows of table t afterwards. `@` stands for the case's schema. */
type Case = readonly [name: string, change: string, write: string, rows: readonly string[]];

const SCHEMA = `CREATE SCHEMA @; CREATE TYPE @.e AS ENUM ('x', 'y');
  CREATE TABLE @.t (id int PRIMARY KEY, a int, e @.e); INSERT INTO @.t VALUES (1, 1, 'x')`;
const UPDATE = 'UPDATE @.t SET a = 500';
const UPDATED = ['(1,500,x)'];

const ADDED: Case = ['a new column', 'ALTER TABLE @.t ADD b int', 'UPDATE @.t SET b = 500', ['(1,1,x,500)']];
const REPLACED: Case = ['a replaced column', 'ALTER TABLE @.t DROP a, ADD a int', UPDATE, ['(1,x,500)']];
const LABELS: Case = [
  'renamed enum labels',
  `ALTER TYPE @.e RENAME VALUE 'x' TO 'z'; ALTER TYPE @.e RENAME VALUE 'y' TO 'x'`,
  UPDATE,
  ['(1,500,z)'],
];
const SCHEMA_NAME: Case = [
  'a renamed schema',
  'ALTER SCHEMA @ RENAME TO @_new; CREATE SCHEMA @ CREATE VIEW t AS TABLE @_new.t',
  UPDATE,
  UPDATED,
];
const CASES: readonly Case[] = [
  ADDED,
  REPLACED,
  ['a renamed column', 'ALTER TABLE @.t RENAME a TO b', 'UPDATE @.t SET b = 500', UPDATED],
  ['a new column type', 'ALTER TABLE @.t ALTER a TYPE text', UPDATE, UPDATED],
  ['a renamed table', 'ALTER TABLE @.t RENAME TO u; CREATE VIEW @.t AS TABLE @.u', UPDATE, UPDATED],
  ['a new table', 'DROP TABLE @.t; CREATE TABLE @.t (a int)', 'INSERT INTO @.t VALUES (500)', ['(500)']],
  ['a new key', 'ALTER TABLE @.t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (a)', UPDATE, UPDATED],
];
const MANY_ROWS = `INSERT INTO stage SELECT md5(i::text) FROM generate_series(1, 3000) i`;
/** A trigger deletes the value during PREPARE TRANSACTION, after all messages of the proxy. */
const LONG_VALUE = `CREATE TABLE @.long AS SELECT string_agg(md5(i::text), '') FROM generate_series(1, 150000) i;
  CREATE FUNCTION @.remove() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN DELETE FROM @.long; RETURN NULL; END';
  CREATE TABLE @.deferring (n int);
  CREATE CONSTRAINT TRIGGER remove AFTER INSERT ON @.deferring INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION @.remove()`;

describe.each(BOTH_VERSIONS)('on $name', ({ postgresBin }) => {
  const c = useCluster({ postgresBin });
  let server: pg.Client;
  let schemas = 0;

  beforeAll(async () => {
    server = await c.direct(1);
  });
  afterAll(async () => {
    await server.end();
  });

  /** Creates a schema, and returns a function that puts its name in a text. */
  async function createSchema(): Promise<(sql: string) => string> {
    const name = `s${++schemas}`;
    const named = (sql: string): string => sql.replaceAll('@', name);
    // The table `stage` is new, so that the walsender must read the catalogs for it, and thereby notices a rollback.
    await c.on(1, `DROP TABLE IF EXISTS stage; CREATE TABLE stage (s text); ${named(SCHEMA)}`);
    return named;
  }

  async function walsender(): Promise<number> {
    const sql = `SELECT active_pid AS pid FROM pg_replication_slots WHERE slot_name LIKE 'pgmm_live_%' AND active`;
    return await waitFor('the decoder runs', async () => (await server.query<{ pid: number }>(sql)).rows.at(0)?.pid);
  }

  /** Writes enough to be streamed, and rolls it back before the walsender reads it. */
  async function rollBackUnread(): Promise<void> {
    const pid = await walsender();
    process.kill(pid, 'SIGSTOP');
    await c.on(1, `${MANY_ROWS}; ROLLBACK TO s`).finally(() => process.kill(pid, 'SIGCONT'));
  }

  /** Runs a case in a streamed transaction of node 1. Returns the query for its rows. */
  async function streamBeside([, change, write]: Case, last = ''): Promise<string> {
    const named = await createSchema();
    await c.on(1, `BEGIN; SAVEPOINT s; INSERT INTO stage VALUES ('first')`);
    await c.on(2, named(change));
    await rollBackUnread();
    await c.on(1, `${named(write)}; ${last}; COMMIT`);
    return named('SELECT t FROM @.t');
  }

  /** Runs a case after the decoder of node 1 has seen the table. Returns the query for its rows. */
  async function writeAfter([, change, write]: Case, node: number): Promise<string> {
    const named = await createSchema();
    await c.on(1, named('UPDATE @.t SET a = 1'));
    await c.on(node, named(change));
    await c.on(1, named(write));
    return named('SELECT t FROM @.t');
  }

  it('an unprepared transaction writes a new column after a rollback to a savepoint', async () => {
    const query = await streamBeside(ADDED, `DO $$ BEGIN CREATE TEMP TABLE x () ON COMMIT DROP; END $$`);
    expect((await c.rows(query)).flat()).toEqual(ADDED[3]);
  });

  it('a rollback to a savepoint keeps the walsender if the schema is unchanged', async () => {
    await createSchema();
    // This commit follows the proxy's query for the position of the schema change.
    await c.on(1, `INSERT INTO stage VALUES ('first')`);
    const before = await walsender();
    await c.on(1, 'BEGIN; SAVEPOINT s');
    await rollBackUnread();
    await c.on(1, `${MANY_ROWS}; COMMIT`);
    expect(await walsender()).toBe(before);
  });

  it.each(CASES)('a streamed transaction rolls back to a savepoint beside %s', async (...one) => {
    expect((await c.rows(await streamBeside(one))).flat()).toEqual(one[3]);
  });

  it('a transaction commits although its second decoding ends with megabytes of WAL without a message', async () => {
    const named = await createSchema();
    await c.on(1, named(LONG_VALUE));
    // The deletion of the TOAST chunks then logs an image of each page.
    await server.query('CHECKPOINT');
    await c.on(1, `BEGIN; ${MANY_ROWS}; SAVEPOINT s`);
    await c.on(2, named(ADDED[1]));
    await rollBackUnread();
    await c.on(1, named(`RELEASE s; ${ADDED[2]}; INSERT INTO @.deferring DEFAULT VALUES; COMMIT`));
    expect(await c.rows(named('SELECT t, (SELECT count(*) FROM @.long) FROM @.t'))).toEqual([[...ADDED[3], '0']]);
  });

  it('a peer refuses rows that lack a column of its table', async () => {
    await c.on(1, 'CREATE TABLE narrow (id int PRIMARY KEY)');
    await server.query('SET session_replication_role = replica; ALTER TABLE narrow ADD more int');
    expect(await c.refusal(2, 'INSERT INTO narrow VALUES (1)')).toMatchObject({ code: '42703', column: 'more' });
    await server.query('ALTER TABLE narrow DROP more');
    expect(await c.rows('TABLE narrow')).toEqual([]);
  });

  it('a member and a returning node get new columns, schema names and labels', async () => {
    await c.cluster.dev('kill', '3', 'proxy');
    const expected = new Map([[await streamBeside(REPLACED), REPLACED[3]]]);
    for (const one of [LABELS, SCHEMA_NAME])
      for (const node of [1, 2]) expected.set(await writeAfter(one, node), one[3]);
    await c.cluster.dev('start', '3', 'proxy');
    await waitFor('node 3 takes writes', async () => (await fetch(new URL('/readyz', c.cluster.node(3).metrics))).ok);
    const returned = await c.connect(3);
    for (const client of [c.client(2), returned])
      for (const [text, rows] of expected)
        expect((await client.query({ text, rowMode: 'array' })).rows.flat()).toEqual(rows);
    await returned.end();
  });
});
