import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';
import { describe as lines, extended, RawClient, send } from '../session/session-raw.ts';
import { openClient } from '../../support/clients.ts';

const CREATE = 'CREATE TEMP TABLE x (a int)';
const INSERT = 'INSERT INTO x VALUES (1)';
const UPDATE = 'UPDATE item SET n = n + 1 WHERE id = 1';
const TRIGGER = 'CREATE TRIGGER t AFTER INSERT ON x EXECUTE FUNCTION on_insert()';
const FULL_PROBE = 'unseen_change';

/** Each case has the statements of a transaction. */
const CASES: readonly (readonly [name: string, statements: string[]])[] = [
  ['ON COMMIT DROP', [`${CREATE} ON COMMIT DROP`, INSERT]],
  ['ON COMMIT DELETE ROWS', ['CREATE TEMP TABLE IF NOT EXISTS x (a int) ON COMMIT DELETE ROWS', INSERT]],
  ['TRUNCATE', ['CREATE TEMP TABLE IF NOT EXISTS x (a int)', 'TRUNCATE x', INSERT]],
  ['an index', ['CREATE TEMP TABLE x (a int PRIMARY KEY, b text) ON COMMIT DROP', 'CREATE INDEX ON x (b)']],
  ['DROP', ['DROP TABLE IF EXISTS x', CREATE, INSERT, 'DROP TABLE x']],
  ['AS', ['CREATE TEMP TABLE x ON COMMIT DROP AS SELECT 1 AS a', INSERT]],
  ['LIKE', ['CREATE TEMP TABLE x (LIKE item INCLUDING INDEXES) ON COMMIT DROP', INSERT]],
  ['a function', ['SELECT stage()']],
];

describe('the cost of temporary tables', () => {
  const cluster = useCluster({ asSuperuser: true });
  let client: pg.Client;

  beforeAll(async () => {
    await cluster.run(
      'CREATE TABLE item (id int PRIMARY KEY, n int)',
      'INSERT INTO item VALUES (1, 0), (2, 0)',
      'CREATE ROLE application',
      'GRANT ALL ON item TO application',
      'CREATE DOMAIN positive AS int CHECK (VALUE > 0)',
      `CREATE FUNCTION bump() RETURNS int LANGUAGE sql AS '${UPDATE} RETURNING n'`,
      `CREATE FUNCTION on_insert() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN ${UPDATE}; RETURN NULL; END'`,
      'CREATE DOMAIN bumped AS int DEFAULT bump()',
      'CREATE SCHEMA other',
      `CREATE FUNCTION run_text(text) RETURNS int LANGUAGE plpgsql AS 'BEGIN EXECUTE $1; RETURN 1; END'`,
      `CREATE FUNCTION checks_planner() RETURNS int IMMUTABLE LANGUAGE plpgsql
        AS $$BEGIN ASSERT current_setting('enable_hashjoin') = 'on'; RETURN 1; END$$`,
      `CREATE FUNCTION stage() RETURNS void LANGUAGE plpgsql AS 'BEGIN ${CREATE} ON COMMIT DROP; ${INSERT}; END'`,
      `CREATE FUNCTION edit() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
        AS $$BEGIN UPDATE pg_class SET reloptions = '{fillfactor=50}' WHERE relname ~ 'item$'; END$$`,
    );
  });
  beforeEach(async () => {
    client = await cluster.connect(1);
    await run(`SET track_functions = 'all'`, 'SET ROLE application');
  });
  afterEach(() => client.end());

  async function run(...statements: readonly string[]): Promise<void> {
    for (const sql of statements) await client.query(sql);
  }

  /** Returns how much each counter of a query grows during `statements`. */
  async function growth(counters: string, statements: readonly string[]): Promise<Map<string, number>> {
    const read = async (): Promise<[string, number][]> => {
      await run('SELECT pg_stat_force_next_flush()');
      return (await client.query<[string, number]>({ text: counters, rowMode: 'array' })).rows;
    };
    const before = new Map(await read());
    await run(...statements);
    return new Map((await read()).map(([name, count]) => [name, count - (before.get(name) ?? 0)]));
  }

  async function costlyCalls(...statements: readonly string[]): Promise<string[]> {
    const calls = await growth('SELECT funcname::text, calls::int FROM pg_stat_user_functions', statements);
    return [FULL_PROBE, 'tell_digest', 'tell_new_tables'].filter((name) => (calls.get(name) ?? 0) > 0);
  }

  it('needs the TEMPORARY privilege', async () => {
    await cluster.run(`REVOKE TEMPORARY ON DATABASE ${client.database} FROM PUBLIC`);
    await expect(run(CREATE)).rejects.toMatchObject({ code: '42501' });
    await cluster.run(`GRANT TEMPORARY ON DATABASE ${client.database} TO PUBLIC`);
  });

  it.each([
    ['DISCARD TEMP'],
    ['RESET ALL'],
    ['SAVEPOINT s', 'CREATE TEMP TABLE y (a int)', 'ROLLBACK TO s'],
    ['RESET ROLE', `DO 'BEGIN CREATE TABLE nested (a int); END'`],
  ])('commits a new table with %s (%#)', async (...statements) => {
    await run('BEGIN', `${CREATE} ON COMMIT DROP`, ...statements, UPDATE, 'COMMIT');
    await cluster.expectSame();
  });

  // ON COMMIT locks pg_depend, and these statements' changes there then look like a direct write.
  it.each([
    ['CREATE INDEX i ON x (a)', 'CLUSTER x USING i'],
    ['RESET ROLE', `DO 'BEGIN EXECUTE $$EXPLAIN ANALYZE CREATE TABLE unseen AS SELECT 1$$; END'`],
  ])('commits a new table that has no ON COMMIT clause with %s', async (...statements) => {
    await run('BEGIN', CREATE, ...statements, UPDATE, 'COMMIT');
    await cluster.expectSame();
  });

  it('does not hide a direct write to a catalog, even on a retry', async () => {
    const create = `${CREATE} ON COMMIT DROP`;
    for (const statements of [
      [create, 'SELECT edit()'],
      [create, 'SELECT edit()'],
      ['SELECT edit()', create],
    ]) {
      await expect(run('BEGIN', ...statements, 'COMMIT')).rejects.toThrow('system catalog "pg_class"');
      await run('ROLLBACK');
    }
  });

  it.each([
    ['with a cached plan', ['SAVEPOINT s', 'SELECT edit()', 'ROLLBACK TO s', 'SELECT edit()']],
    ['before RESET ALL', ['SELECT edit()', 'RESET ALL']],
  ])('refuses a direct write to pg_class %s', async (_name, statements) => {
    await expect(run('BEGIN', CREATE, ...statements, 'COMMIT')).rejects.toThrow('system catalog "pg_class"');
  });

  it.each([
    `UPDATE pg_proc SET prosecdef = true WHERE proname = 'stage'`,
    `UPDATE pg_type SET typnotnull = true WHERE typname = 'positive'`,
    `UPDATE pg_namespace SET nspacl = '{}' WHERE nspname = 'other'`,
  ])('compares digests if the query of a new table runs %s', async (write) => {
    const create = `CREATE TEMP TABLE x AS SELECT run_text($$${write}$$)`;
    await expect(run('RESET ROLE', 'BEGIN', create, UPDATE, 'COMMIT')).rejects.toThrow('would differ');
  });

  it('drops a permanent table with a former temporary name on every node', async () => {
    await run('RESET ROLE', CREATE, 'DROP TABLE x', 'DROP TABLE IF EXISTS x');
    await cluster.on(2, 'CREATE TABLE x ()');
    await run('DROP TABLE IF EXISTS x');
    expect(await cluster.rows(`SELECT to_regclass('x')`)).toEqual([[null]]);
  });

  it("does not pass the proxy's planner settings to an index's function", async () => {
    await run(`${CREATE} ON COMMIT DELETE ROWS`, 'CREATE INDEX i ON x ((a + checks_planner()))');
    // The rename discards the index's cached expression.
    await run('BEGIN', INSERT, 'ALTER INDEX i RENAME TO j');
    await expect(run('COMMIT')).resolves.toBeUndefined();
  });

  const hasStandIn = async (): Promise<boolean> =>
    (await client.query(`SELECT FROM pg_locks WHERE relation = 'item'::regclass`)).rows.length > 0;

  it.each([
    [TRIGGER, INSERT],
    [TRIGGER, `DO 'BEGIN CREATE TEMP TABLE IF NOT EXISTS x (a int); ${INSERT}; END'`],
    [`CREATE RULE r AS ON INSERT TO x DO ${UPDATE}`, INSERT],
    ['ALTER TABLE x ADD b int DEFAULT bump()', INSERT],
    ['ALTER TABLE x ADD CHECK (bump() > 0)', INSERT],
    ['ALTER TABLE x ADD b bumped', INSERT],
    ['DROP TABLE x; CREATE TEMP VIEW x AS TABLE item', 'UPDATE x SET n = 0 WHERE id = 1'],
  ])('waits for a row lock on another node after a routine ran %s (%#)', async (definition, statement) => {
    const notices: unknown[] = [];
    client.on('notice', ({ message }) => notices.push(message));
    await run(CREATE, `DO 'BEGIN ${definition}; END'`);
    expect(notices).toEqual([]);
    await waitFor('the end of earlier stand-ins', async () => !(await hasStandIn()));
    await cluster.on(2, `BEGIN; ${UPDATE}`);
    try {
      await expect(run('BEGIN', `SET lock_timeout = '1s'`, statement)).rejects.toMatchObject({ code: '55P03' });
    } finally {
      await cluster.on(2, 'ROLLBACK');
    }
  });

  it.each([
    ['simple', [send.query(INSERT)]],
    ['extended', [send.run(INSERT), send.sync()]],
  ])('waits for a row lock in a pipeline behind a routine that adds a trigger (%s)', async (_style, insert) => {
    const { uri, postgresUri } = cluster.cluster.node(1);
    const { role: user, database } = cluster.cluster;
    await cluster.run(
      'CREATE TABLE IF NOT EXISTS gate ()',
      `CREATE OR REPLACE FUNCTION add_trigger() RETURNS void LANGUAGE plpgsql
        AS 'BEGIN PERFORM FROM gate; ${TRIGGER}; END'`,
    );
    const raw = await RawClient.connect(Number(new URL(uri).port), { user, database });
    const direct = await openClient(postgresUri);
    try {
      await waitFor('the end of earlier stand-ins', async () => !(await hasStandIn()));
      await direct.query('BEGIN; LOCK gate');
      raw.send(...[CREATE, 'BEGIN', `SELECT add_trigger(), set_config('lock_timeout', '1s', false)`].map(send.query));
      await raw.ready(2);
      const blocked = `SELECT FROM pg_locks WHERE relation = 'gate'::regclass AND NOT granted`;
      await waitFor('the routine runs', async () => (await direct.query(blocked)).rowCount === 1);
      // This UPDATE recalls the routine's scope.
      await cluster.on(2, `BEGIN; ${UPDATE}`);
      raw.send(...insert);
      // A round trip through the proxy lets it read the INSERT before the routine continues.
      await run('SELECT');
      await direct.query('ROLLBACK');
      expect(lines(await raw.ready(2)).join()).toContain('55P03');
    } finally {
      raw.send(send.terminate());
      await Promise.all([direct.end(), cluster.on(2, 'ROLLBACK')]);
    }
  });

  it.each([
    ['CREATE TEMP VIEW v AS SELECT id FROM item WHERE id = 2 FOR UPDATE', 'v'],
    [
      `CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'SELECT 1 FROM item WHERE id = 2 FOR UPDATE'`,
      'pg_temp.f()',
    ],
  ])('replays a row lock after a routine ran %s', async (definition, source) => {
    const locker = async (): Promise<unknown> => (await cluster.on(2, 'SELECT xmax FROM item WHERE id = 2')).rows;
    await client.query('SELECT run_text($1)', [definition]);
    const before = await locker();
    await run('BEGIN', `SELECT * FROM ${source}`, UPDATE, 'COMMIT');
    expect(await locker()).not.toEqual(before);
  });

  it.each(CASES)('does not ask for the whole database, with %s', async (_name, statements) => {
    await run('BEGIN', ...statements, 'COMMIT');
    await waitFor('the end of earlier stand-ins', async () => !(await hasStandIn()));
    const other = await cluster.connect(2);
    try {
      await other.query('BEGIN; UPDATE item SET n = 1 WHERE id = 2');
      await run('BEGIN', ...statements, 'ROLLBACK');
      for (const sql of ['BEGIN', ...statements, 'ROLLBACK']) await client.query(extended(sql));
      expect(await hasStandIn()).toBe(false);
      // A computed text does ask for the whole database, which gives the other node's transaction a stand-in.
      await run('BEGIN', `DO 'BEGIN EXECUTE lower($$SELECT$$); END'`, 'ROLLBACK');
      expect(await hasStandIn()).toBe(true);
    } finally {
      await other.end();
    }
  });

  describe.each([0, 1000])('beside %i other tables', (tables) => {
    let direct: pg.Client;

    beforeAll(async () => {
      direct = await cluster.direct(1);
      await direct.query(`SET session_replication_role = replica; SET multimaster.quiet = on;
        DO $$BEGIN FOR i IN 1..${tables} LOOP EXECUTE format('CREATE TABLE t%s (a int)', i); END LOOP; END$$`);
      await direct.query('ANALYZE pg_class, pg_depend, pg_type, pg_attribute');
    });
    afterAll(() => direct.end());

    it.each(CASES)('is no schema change, and scans no catalog, with %s', async (_name, statements) => {
      const block = ['BEGIN', ...statements, UPDATE, 'COMMIT'];
      await run(...block, ...block);
      expect(await costlyCalls(...block)).toEqual([]);
      // The transaction's own counters exclude other backends, so the steps of COMMIT are called before it.
      await run('SELECT pg_stat_force_next_flush()', 'BEGIN', ...statements, UPDATE);
      await run('SELECT multimaster.apply_on_commit(false)');
      await run('SELECT multimaster.defines_only_temporary(), multimaster.changes_only_temporary()');
      const { rows } = await client.query(`
        SELECT c::text FROM unnest('{pg_class,pg_depend,pg_type,pg_attribute}'::regclass[]) c
        WHERE pg_stat_get_xact_tuples_returned(c) > 0`);
      expect(rows).toEqual([]);
    });
  });
});
