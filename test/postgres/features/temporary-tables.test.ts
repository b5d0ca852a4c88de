import pg from 'pg';
import { beforeAll, describe, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';
import { describe as lines, extended, RawClient, send } from '../session/session-raw.ts';

describe('temporary tables', () => {
  const cluster = useCluster({ asSuperuser: true });

  beforeAll(async () => {
    await cluster.run('CREATE TABLE kept (id int PRIMARY KEY, v text)');
  });

  /** Opens a new session. Its `run` returns the first column of a query's result. */
  async function session(node = 1): Promise<{ run: (sql: string) => Promise<unknown[]>; client: pg.Client }> {
    const client = await cluster.connect(node);
    const run = async (sql: string): Promise<unknown[]> =>
      (await client.query<unknown[]>({ text: sql, rowMode: 'array' })).rows.map(([value]) => value);
    return { run, client };
  }

  const MISSING = { code: '42P01' };

  it('are filled in one transaction with permanent ones, which all nodes get', async () => {
    const { run, client } = await session();
    await run('BEGIN');
    await run(`INSERT INTO kept VALUES (1, 'before')`);
    await run('CREATE TEMP TABLE loaded (id serial PRIMARY KEY, v text UNIQUE) ON COMMIT DROP');
    await run(`INSERT INTO loaded (id, v) VALUES (2, 'two'), (3, 'three')`);
    await run('CREATE INDEX ON loaded (v)');
    await run('ALTER TABLE loaded ADD extra text DEFAULT $$!$$');
    expect(await run('INSERT INTO kept SELECT id, v || extra FROM loaded RETURNING id')).toEqual([2, 3]);
    await run('COMMIT');
    await expect(run('SELECT * FROM loaded')).rejects.toMatchObject(MISSING);
    await cluster.expectSame();
    expect(await run('SELECT v FROM kept ORDER BY id')).toEqual(['before', 'two!', 'three!']);
    await client.end();
  });

  it('get their schema between the Parse and the Execute of the first BEGIN', async () => {
    const { port, user = '', database = '' } = cluster.client(1);
    const raw = await RawClient.connect(port, { user, database });
    raw.send(send.parse('BEGIN'), send.bind([]), send.flush());
    await raw.until((messages) => messages.some(({ type }) => type === '2'));
    raw.send(send.execute(), send.sync());
    expect(lines(await raw.ready())).toEqual(['C BEGIN', 'Z T']);
    raw.destroy();
  });

  it('are vacuumed without workers, with the warning of PostgreSQL', async () => {
    const { run, client } = await session();
    await client.query('CREATE TEMP TABLE swept (a int PRIMARY KEY, b int UNIQUE); INSERT INTO swept VALUES (1, 1)');
    const notices: unknown[] = [];
    client.on('notice', ({ message }) => notices.push(message));
    expect((await client.query('VACUUM (PARALLEL 2) kept')).command).toBe('VACUUM');
    await client.query(extended('VACUUM (PARALLEL 2, ANALYZE) kept, swept (a)'));
    expect(notices).toEqual([expect.stringMatching(/^disabling parallel option of vacuum on "swept"/)]);
    expect(await run(`SELECT attname FROM pg_stats WHERE tablename = 'swept'`)).toEqual(['a']);
    await expect(run('VACUUM (PARALLEL 2) nowhere')).rejects.toMatchObject(MISSING);
    await run(`CREATE FUNCTION sweep() RETURNS void LANGUAGE sql AS 'VACUUM kept'`);
    await expect(run('SELECT sweep()')).rejects.toThrow('VACUUM cannot be executed from a function');
    await client.end();
  });

  it('have views that only their owner can replace', async () => {
    await cluster.run('CREATE ROLE replacer', 'GRANT CREATE ON SCHEMA public TO replacer');
    const { run, client } = await session();
    await run('CREATE TEMP TABLE viewed (a int)');
    await run('CREATE VIEW of_superuser AS TABLE viewed');
    await run('SET ROLE replacer');
    await run('CREATE VIEW of_replacer AS TABLE viewed');
    await run('CREATE OR REPLACE VIEW of_replacer AS TABLE viewed');
    await expect(run('CREATE OR REPLACE VIEW of_superuser AS TABLE viewed')).rejects.toThrow('must be owner of view');
    await client.end();
  });

  it('take a serial or an identity column later', async () => {
    const { run, client } = await session();
    await run('CREATE TEMP TABLE numbered AS SELECT generate_series(41, 42) AS a');
    await run('ALTER TABLE numbered ADD b serial');
    await run('BEGIN');
    await run('ALTER TABLE pg_temp.numbered ADD c int GENERATED ALWAYS AS IDENTITY (START 7)');
    await run(`INSERT INTO kept SELECT a, b || ' ' || c FROM numbered`);
    await run('COMMIT');
    await expect(run('ALTER TABLE numbered ADD b serial')).rejects.toMatchObject({ code: '42701' });
    await run('CREATE TEMP TABLE of_own_kind (a int) PARTITION BY LIST (a)');
    await run('ALTER TABLE of_own_kind ADD b serial');
    expect(await run('DELETE FROM kept WHERE id IN (41, 42) RETURNING v')).toEqual(['1 7', '2 8']);
    await cluster.expectSame();
    await client.end();
  });

  it('of an ordinary role are not reported to other nodes as changes of ownership', async () => {
    await cluster.run('CREATE ROLE application', 'GRANT ALL ON kept TO application');
    const { run, client } = await session();
    await run('SET SESSION AUTHORIZATION application');
    await run('BEGIN');
    await run('CREATE TEMP TABLE staying (a serial)');
    await run('CREATE TEMP TABLE passing (a int) ON COMMIT DROP');
    await run('CREATE TEMP VIEW shown AS TABLE staying');
    await run(`INSERT INTO kept VALUES (43, 'ordinary')`);
    await run('COMMIT');
    await cluster.expectSame();
    expect(await run('DELETE FROM kept WHERE id = 43 RETURNING v')).toEqual(['ordinary']);
    await client.end();
  });

  it('belong to their session and last as long as it does, or as ON COMMIT says', async () => {
    const [one, other] = [await session(), await session()];
    for (const { run } of [one, other]) {
      await run('CREATE TEMP TABLE mine (a int)');
      await run('CREATE LOCAL TEMPORARY TABLE emptied (a int) ON COMMIT DELETE ROWS');
    }
    await one.run('INSERT INTO mine SELECT generate_series(1, 3)');
    await one.run('INSERT INTO emptied VALUES (1)');
    expect(await one.run('SELECT count(*)::int FROM mine')).toEqual([3]);
    expect(await one.run('SELECT count(*)::int FROM emptied')).toEqual([0]);
    expect(await other.run('SELECT count(*)::int FROM mine')).toEqual([0]);
    expect(await one.run(`SELECT table_type FROM information_schema.tables WHERE table_name = 'mine'`)).toContain(
      'LOCAL TEMPORARY',
    );
    await one.run('DROP TABLE mine');
    await expect(one.run('TABLE mine')).rejects.toMatchObject(MISSING);
    expect(await other.run('TABLE mine')).toEqual([]);
    await other.run('DISCARD ALL');
    await expect(other.run('TABLE mine')).rejects.toMatchObject(MISSING);
    for (const { client } of [one, other]) await client.end();
    const left = `SELECT relname::text FROM pg_class WHERE relname IN ('mine', 'emptied')`;
    await waitFor('nothing is left of them', async () => (await cluster.rows(left)).length === 0);
  });

  it('inherit from permanent ones, unseen by other sessions, but have no permanent heirs', async () => {
    const { run, client } = await session();
    await run('CREATE TABLE ancestor (a int)');
    await run('CREATE TEMP TABLE descendant () INHERITS (ancestor)');
    await run('INSERT INTO descendant VALUES (1)');
    await run('INSERT INTO ancestor SELECT a + 1 FROM ancestor');
    await run('UPDATE ancestor SET a = a * 10');
    await run('ALTER TABLE ancestor ADD chance float8 DEFAULT random()');
    expect(await run('SELECT a FROM ancestor ORDER BY a')).toEqual([10, 20]);
    await cluster.expectSame();
    expect(await cluster.rows('SELECT a FROM ancestor')).toEqual([['20']]);
    await run('CREATE TEMP TABLE ancestor (b text)');
    await expect(run('CREATE TABLE misled () INHERITS (ancestor)')).rejects.toMatchObject({ code: '42809' });
    await run('DROP TABLE public.ancestor CASCADE');
    await client.end();
  });

  it('are emptied at COMMIT together where they refer to each other, and without their heirs', async () => {
    const { run, client } = await session();
    await run('CREATE TEMP TABLE head (a int PRIMARY KEY) ON COMMIT DELETE ROWS');
    await run('CREATE TEMP TABLE line (a int REFERENCES head) ON COMMIT DELETE ROWS');
    await run('CREATE TEMP TABLE lasting () INHERITS (head)');
    await client.query('INSERT INTO head VALUES (1); INSERT INTO line VALUES (1); INSERT INTO lasting VALUES (2)');
    expect(await run('TABLE head UNION ALL TABLE line')).toEqual([2]);
    await expect(run('CREATE TEMP TABLE orphan (a int REFERENCES head)')).rejects.toThrow('unsupported ON COMMIT');
    await client.end();
  });

  it('are dropped at COMMIT with their heirs, and the others emptied', async () => {
    const { run, client } = await session();
    await run('BEGIN');
    await run('CREATE TEMP TABLE parent (a int) ON COMMIT DROP');
    await run('CREATE TEMP TABLE heir () INHERITS (parent) ON COMMIT DELETE ROWS');
    await run('CREATE TEMP TABLE second () INHERITS (parent) ON COMMIT DROP');
    await run('CREATE TEMP TABLE other (a int) ON COMMIT DELETE ROWS');
    await run('INSERT INTO heir VALUES (1)');
    await run('INSERT INTO other VALUES (1)');
    await run('COMMIT');
    await expect(run('TABLE heir')).rejects.toMatchObject(MISSING);
    expect(await run('TABLE other')).toEqual([]);
    await client.end();
  });

  it('are gone with a rollback, and hide permanent ones of their name', async () => {
    const { run, client } = await session();
    await client.query('BEGIN; SAVEPOINT s; CREATE TEMP TABLE undone (a int); ROLLBACK TO s');
    await expect(run('TABLE undone')).rejects.toMatchObject(MISSING);
    await client.query('ROLLBACK; BEGIN; CREATE TEMP TABLE undone (a int); ROLLBACK');
    await expect(run('TABLE undone')).rejects.toMatchObject(MISSING);
    await run('CREATE TEMP TABLE kept AS SELECT 100 AS id');
    expect(await run('TABLE kept')).toEqual([100]);
    expect(await run('SELECT count(*)::int > 1 FROM public.kept')).toEqual([true]);
    await run('DROP TABLE kept');
    expect(await run('SELECT count(*)::int > 1 FROM kept')).toEqual([true]);
    await client.end();
  });

  it('are made in every way that a table is', async () => {
    const { run, client } = await session(2);
    await run(
      `CREATE TEMP TABLE "It's\\ one" ("on" int DEFAULT 1, note text DEFAULT 'on commit drop') ON COMMIT PRESERVE ROWS`,
    );
    expect(await run(`INSERT INTO "It's\\ one" VALUES (7) RETURNING note`)).toEqual(['on commit drop']);
    await run('CREATE TEMP TABLE alike (LIKE kept INCLUDING ALL)');
    await run('CREATE TEMP TABLE asked (n) ON COMMIT PRESERVE ROWS AS VALUES (1), (2)');
    await run('SELECT id INTO TEMP TABLE chosen FROM kept WHERE id = 1');
    await run('CREATE TABLE pg_temp.placed (a int)');
    await client.query(extended('CREATE TEMP TABLE by_extended (a int)'));
    await client.query('BEGIN');
    await client.query(extended('CREATE TEMP TABLE IF NOT EXISTS by_extended (a int)'));
    await client.query(extended('INSERT INTO by_extended VALUES (5)'));
    await client.query('COMMIT');
    expect([await run('TABLE asked'), await run('TABLE chosen'), await run('TABLE by_extended')]).toEqual([
      [1, 2],
      [1],
      [5],
    ]);
    expect([await run('TABLE alike'), await run('TABLE placed')]).toEqual([[], []]);
    await expect(run('CREATE TEMP TABLE public.wrong (a int)')).rejects.toMatchObject({ code: '42P16' });
    await run('CREATE TEMP TABLE divided (a int) PARTITION BY LIST (a)');
    await run('CREATE TEMP TABLE divided_1 PARTITION OF divided FOR VALUES IN (1)');
    await run('CREATE TABLE outside (a int)');
    await expect(run('ALTER TABLE divided ATTACH PARTITION outside DEFAULT')).rejects.toMatchObject({ code: '42809' });
    await run('CREATE TEMP VIEW seen AS SELECT id + 1 AS n FROM kept WHERE id = 1');
    await run('CREATE FUNCTION pg_temp.twice(int) RETURNS int LANGUAGE sql AS $$ SELECT $1 * 2 $$');
    expect(await run('SELECT pg_temp.twice(n) FROM seen')).toEqual([4]);
    await run('DROP VIEW seen');
    await run('DROP FUNCTION pg_temp.twice(int)');
    await run('CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN new.a := 1; RETURN new; END $$');
    await run('CREATE TRIGGER t BEFORE INSERT ON placed FOR EACH ROW EXECUTE FUNCTION tell()');
    expect(await run('INSERT INTO placed VALUES (9) RETURNING a')).toEqual([1]);
    await run(`COMMENT ON COLUMN placed.a IS 'a'`);
    await run('DROP TRIGGER t ON placed');
    expect(await run('INSERT INTO divided VALUES (1) RETURNING tableoid::regclass::text')).toEqual(['divided_1']);
    await client.end();
    await cluster.expectSame();
  });

  it('are made from queries with parameters, beside writes to permanent tables', async () => {
    const { run, client } = await session();
    await client.query('SELECT $1::int AS id INTO TEMP alone', [70]);
    await run('BEGIN');
    await client.query('CREATE TEMP TABLE passing ON COMMIT DROP AS SELECT id + $1 AS id FROM alone', [1]);
    await run(`INSERT INTO kept SELECT id, 'by parameter' FROM passing`);
    await run('COMMIT');
    await expect(run('TABLE passing')).rejects.toMatchObject(MISSING);
    expect(await run(`DELETE FROM kept WHERE v = 'by parameter' RETURNING id`)).toEqual([71]);
    await client.end();
    await cluster.expectSame();
  });

  it.each([
    ['CREATE TEMP TABLE counted AS VALUES (1), (2)', 'SELECT 2'],
    ['SELECT 1 INTO TEMP counted WHERE false', 'SELECT 0'],
    ['CREATE TEMP TABLE counted AS SELECT 1 WITH NO DATA', 'CREATE null'],
    ['CREATE TEMP TABLE IF NOT EXISTS there AS SELECT 1', 'CREATE null'],
  ])('answer %s with the tag of one server', async (sql, tag) => {
    const { run, client } = await session();
    await client.query('SET client_min_messages = error; CREATE TEMP TABLE there ()');
    const notices: unknown[] = [];
    client.on('notice', (notice) => notices.push(notice));
    for (const query of [{ text: sql }, extended(sql)]) {
      const { command, rowCount } = await client.query(query);
      expect(`${command} ${rowCount}`).toBe(tag);
      await run('DROP TABLE IF EXISTS counted');
    }
    expect(notices).toEqual([]);
    await client.end();
  });

  it('bring the DEBUG messages of one server, and none about the work of the proxy', async () => {
    const { client } = await session();
    await client.query('SET client_min_messages = debug1');
    const notices: unknown[] = [];
    client.on('notice', ({ message }) => notices.push(message));
    await client.query(`CREATE TEMP TABLE chatty (id serial); DO $$ BEGIN RAISE DEBUG 'mine'; END $$`);
    expect(notices).toEqual([expect.stringContaining('implicit sequence "chatty_id_seq"'), 'mine']);
    await client.end();
  });

  it('of functions are filled from permanent ones by a SERIALIZABLE transaction', async () => {
    const { run, client } = await session();
    await run(`INSERT INTO kept VALUES (-7, 'copied')`);
    await run('BEGIN ISOLATION LEVEL SERIALIZABLE');
    await run('DO $$ BEGIN CREATE TEMP TABLE report AS SELECT v FROM kept WHERE id = -7; END $$');
    await run('COMMIT');
    expect(await run('TABLE report')).toEqual(['copied']);
    await run('DELETE FROM kept WHERE id = -7');
    await client.end();
  });

  it('are not UNLOGGED', async () => {
    const { run, client } = await session();
    for (const made of ['TABLE pg_temp.u ()', 'TABLE pg_temp.u AS SELECT 1', 'SEQUENCE pg_temp.u'])
      await expect(run(`CREATE UNLOGGED ${made}`)).rejects.toMatchObject({ code: '42P16' });
    await client.end();
  });

  it('need no log entry if a transaction changes only them, even if a function created them', async () => {
    await cluster.run(
      `CREATE FUNCTION report() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN
         DROP TABLE IF EXISTS scratch;
         CREATE TEMP TABLE scratch AS SELECT * FROM kept;
         RETURN (SELECT count(*) FROM scratch);
       END $$`,
      'CREATE SEQUENCE counted',
    );
    const { run, client } = await session();
    const decided = `SELECT max(pg_replication_origin_progress(roname, false))::text FROM pg_replication_origin WHERE roname LIKE 'pgmm_commit%'`;
    const position = async () => (await run(decided))[0];
    const before = await position();
    await run('CREATE TEMP TABLE alone (a int, b text)');
    await run(`INSERT INTO alone SELECT g, repeat(md5(g::text), 200) FROM generate_series(1, 100) g`);
    expect([await run('SELECT report() > 1'), await run('SELECT report() > 1')]).toEqual([[true], [true]]);
    await run('UPDATE scratch SET v = v');
    expect(await position()).toEqual(before);
    // A permanent sequence or a notification does affect the other nodes, so each needs a log entry.
    await run('CREATE TEMP TABLE used (a int)');
    for (const sql of [`nextval('counted')`, `pg_notify('a', 'b')`]) {
      const now = await position();
      await client.query(`BEGIN; INSERT INTO used VALUES (1); SELECT ${sql}; COMMIT`);
      expect(await position()).not.toEqual(now);
    }
    await run('WITH w AS (SELECT report()) INSERT INTO kept SELECT 50 FROM w');
    expect(await cluster.rows('SELECT id FROM kept WHERE id = 50')).toEqual([['50']]);
    await client.end();
    await cluster.expectSame();
  });

  it('may be views and sequences, also where the session has just used a permanent sequence', async () => {
    const { run, client } = await session();
    await run('CREATE SEQUENCE busy');
    // PostgreSQL's statistics counters include the reads of earlier transactions for up to a second.
    for (const value of [1, 2, 3, 4]) {
      expect(await run(`SELECT nextval('busy')::int`)).toEqual([value]);
      await run(`CREATE TEMP VIEW seen_${value} AS SELECT ${value} AS n`);
      await client.query('BEGIN');
      await run('SAVEPOINT s');
      await run(`CREATE TEMP SEQUENCE own_${value}`);
      await client.query('COMMIT');
      expect(await run(`SELECT nextval('own_${value}')::int + n FROM seen_${value}`)).toEqual([1 + value]);
    }
    await client.end();
    await cluster.expectSame();
  });

  it('are read as views and counted by sequences while permanent ones are written, and do not keep those from being dropped', async () => {
    const { run, client } = await session();
    await run('CREATE TABLE based (a int PRIMARY KEY, b text)');
    await run('BEGIN');
    await run('CREATE TEMP SEQUENCE counting START 7 INCREMENT 2');
    await run(
      `CREATE OR REPLACE TEMP VIEW listed (n) AS VALUES (nextval('counting')), (nextval('pg_temp.counting')) -- all`,
    );
    await run(`INSERT INTO based SELECT n, 'new' FROM listed`);
    await run('COMMIT');
    expect(await run('SELECT a FROM based ORDER BY a')).toEqual([7, 9]);
    await run('CREATE TEMP SEQUENCE IF NOT EXISTS counting START 1');
    await run('CREATE OR REPLACE TEMPORARY VIEW listed AS SELECT count(*) AS n, 0 AS more FROM based');
    expect(await run('TABLE listed')).toEqual(['2']);
    await expect(run('CREATE TEMP VIEW listed AS SELECT 1')).rejects.toMatchObject({ code: '42P07' });
    await run('CREATE TEMP VIEW late AS SELECT a FROM based WHERE a > 7 WITH CHECK OPTION');
    await run('INSERT INTO late VALUES (11)');
    await expect(run('INSERT INTO late VALUES (3)')).rejects.toMatchObject({ code: '44000' });
    await run('CREATE TEMP RECURSIVE VIEW steps (n) AS SELECT 20 UNION ALL SELECT n + 1 FROM steps WHERE n < 22');
    await run(`INSERT INTO based SELECT n, 'step' FROM steps`);
    expect(await run('SELECT a FROM based ORDER BY a')).toEqual([7, 9, 11, 20, 21, 22]);
    await expect(run('CREATE TEMP VIEW public.listed AS SELECT 1')).rejects.toMatchObject({ code: '42P16' });
    await cluster.expectSame();
    await run('DROP TABLE based CASCADE');
    await expect(run('TABLE listed')).rejects.toMatchObject(MISSING);
    // A partitioned temporary table is not emulated by the proxy, so a view on it is a native temporary view too.
    await run('CREATE TEMP TABLE parted (a int) PARTITION BY LIST (a)');
    await run('CREATE TEMP VIEW of_parted AS TABLE parted');
    expect(await run('TABLE of_parted')).toEqual([]);
    await client.end();
    await cluster.expectSame();
  });

  it('are dropped by one statement with permanent ones', async () => {
    const { run, client } = await session();
    await client.query(
      'CREATE TABLE "half ""gone" (a int); CREATE TABLE gone (a int); CREATE VIEW of_gone AS TABLE gone',
    );
    await run('CREATE TEMP TABLE own (a int)');
    await run('CREATE TEMP SEQUENCE own_count');
    await expect(run('DROP TABLE own, gone')).rejects.toMatchObject({ code: '2BP01' });
    await run('DROP TABLE gone, own, "half ""gone" CASCADE');
    await run('CREATE SEQUENCE count_gone');
    await run(`DO 'BEGIN DROP SEQUENCE own_count, count_gone; END'`);
    await expect(run('TABLE own')).rejects.toMatchObject(MISSING);
    expect(await cluster.on(2, `SELECT 1 FROM pg_class WHERE relname ~ 'gone'`)).toMatchObject({ rows: [] });
    await client.end();
    await cluster.expectSame();
  });

  it('have errors whose position and context refer only to the statement of the client', async () => {
    const { run, client } = await session();
    await run(`CREATE FUNCTION refusing() RETURNS int LANGUAGE plpgsql AS 'BEGIN RAISE EXCEPTION $$no$$; END'`);
    for (const sql of [
      `CREATE TEMP TABLE wrong (a int, "é" int, b nosuch)`,
      'CREATE TEMP TABLE wrong ON COMMIT DROP AS SELECT nosuch FROM kept',
      'SELECT nosuch INTO TEMP wrong FROM kept',
      'SELECT 1; CREATE TEMP VIEW wrong AS SELECT nosuch FROM kept',
    ]) {
      const at = { position: String(sql.indexOf('nosuch') + 1), internalQuery: undefined, where: undefined };
      await expect(run(sql), sql).rejects.toMatchObject(at);
    }
    await expect(run('CREATE TEMP TABLE wrong AS SELECT refusing()')).rejects.toMatchObject({
      where: 'PL/pgSQL function refusing() line 1 at RAISE',
    });
    await client.end();
  });

  it('accept every schema statement, without sending it to other nodes', async () => {
    const { run, client } = await session();
    await run('CREATE TEMP TABLE changed (a int PRIMARY KEY, b text)');
    await run(`INSERT INTO changed VALUES (2, 'x'), (1, 'y')`);
    for (const sql of [
      'GRANT SELECT ON changed TO pg_monitor',
      'REVOKE SELECT ON changed FROM pg_monitor',
      'CREATE POLICY own ON changed USING (true)',
      'ALTER POLICY own ON changed USING (false)',
      'CREATE RULE unheard AS ON DELETE TO changed DO ALSO NOTHING',
      'DROP RULE unheard ON changed',
      'CREATE STATISTICS of_changed ON a, b FROM changed',
      'CREATE INDEX CONCURRENTLY changed_b ON changed (b)',
      'REINDEX TABLE CONCURRENTLY changed',
      'CLUSTER changed USING changed_pkey',
      'VACUUM FULL changed',
      'DROP INDEX CONCURRENTLY changed_b',
    ]) {
      await run(sql);
    }
    expect(await run('SELECT a FROM changed')).toEqual([1, 2]);
    await client.query(extended('CREATE INDEX CONCURRENTLY changed_b ON changed (b)'));
    await client.query(extended('VACUUM FULL changed'));
    await expect(run('CREATE UNIQUE INDEX CONCURRENTLY changed_c ON changed ((1))')).rejects.toMatchObject({
      code: '23505',
    });
    // A GRANT on a permanent table in the same transaction must still reach the other nodes.
    await run('BEGIN');
    await run('GRANT SELECT ON changed TO pg_monitor');
    await run('GRANT SELECT ON kept TO pg_monitor');
    await run('COMMIT');
    await client.end();
    await cluster.expectSame();
  });

  it('may be named by functions, which the other nodes take without their tables', async () => {
    const { run, client } = await session();
    await run('CREATE TEMP TABLE counted_rows (a int)');
    await run(`CREATE FUNCTION count_them() RETURNS int LANGUAGE sql AS 'SELECT count(*)::int FROM counted_rows'`);
    await run('INSERT INTO counted_rows VALUES (1), (2)');
    expect(await run('SELECT count_them()')).toEqual([2]);
    await client.end();
    await cluster.expectSame();
    const other = await session(2);
    await other.run('CREATE TEMP TABLE counted_rows (a int)');
    expect(await other.run('SELECT count_them()')).toEqual([0]);
    await other.client.end();
  });

  it('take the functions along whose bodies PostgreSQL has bound to them', async () => {
    const { run, client } = await session();
    await run('CREATE TEMP TABLE bound (a int)');
    await run('CREATE PROCEDURE fill() BEGIN ATOMIC INSERT INTO bound VALUES (1); END');
    await run('CREATE FUNCTION filled() RETURNS int RETURN (SELECT count(*) FROM bound)');
    await run('CALL fill()');
    expect(await run('SELECT filled()')).toEqual([1]);
    await run('DROP PROCEDURE fill');
    await client.end();
    await cluster.expectSame();
  });

  it('make the views and functions local whose expressions name them, or a temporary sequence', async () => {
    const { run, client } = await session();
    await run('CREATE SEQUENCE shadowed');
    await client.query('CREATE TEMP SEQUENCE shadowed START 7; CREATE TEMP TABLE typed (a int)');
    for (const definition of [
      `VIEW of_value AS SELECT nextval('shadowed')`,
      'VIEW of_type AS SELECT (NULL::typed).a',
      `VIEW of_name AS SELECT 'pg_temp.typed'::regclass::text`,
      `FUNCTION of_value() RETURNS int RETURN nextval('"shadowed"')`,
      `FUNCTION of_value() RETURNS int RETURN nextval('shadowed') + 100`,
      `FUNCTION of_default(a bigint DEFAULT currval('shadowed')) RETURNS int RETURN a`,
      'FUNCTION of_type() RETURNS int RETURN (NULL::typed).a',
    ])
      await run(`CREATE OR REPLACE ${definition}`);
    await run(`DO $$ BEGIN CREATE FUNCTION in_block() RETURNS int RETURN nextval('shadowed'); END $$`);
    expect([await run('TABLE of_value'), await run('SELECT of_value()')]).toEqual([['7'], [108]]);
    await run('DROP FUNCTION of_default');
    const other = await session(2);
    await expect(other.run('TABLE of_value')).rejects.toMatchObject(MISSING);
    await expect(other.run('SELECT of_value()')).rejects.toMatchObject({ code: '42883' });
    await Promise.all([client.end(), other.client.end()]);
    await cluster.expectSame();
  });

  it('have sequences beside them, which ALTER SEQUENCE changes in their session only', async () => {
    const { run, client } = await session();
    await run('CREATE SEQUENCE altered');
    await client.query('CREATE TEMP SEQUENCE altered; CREATE TEMP TABLE owning (a int)');
    for (const change of ['RESTART WITH 5', 'INCREMENT 3 MAXVALUE 50', 'AS smallint', 'OWNED BY owning.a'])
      await run(`ALTER SEQUENCE altered ${change}`);
    expect(await run(`SELECT nextval('altered') FROM generate_series(1, 2)`)).toEqual(['5', '8']);
    await client.query('BEGIN; ALTER SEQUENCE pg_temp.altered RESTART; UPDATE kept SET v = v; COMMIT');
    expect(await run(`SELECT nextval('altered')`)).toEqual(['1']);
    await run('DROP TABLE owning');
    expect(await run(`SELECT nextval('altered') FROM generate_series(1, 2)`)).toEqual(['1', '2']);
    await client.end();
    await cluster.expectSame();
  });

  it.each([
    'CREATE OR REPLACE FUNCTION lasting() RETURNS int RETURN (SELECT count(*) FROM passing)',
    `CREATE OR REPLACE FUNCTION lasting() RETURNS int RETURN pg_relation_size('passing')`,
    'DO $$ BEGIN CREATE OR REPLACE FUNCTION lasting() RETURNS int RETURN (SELECT count(*) FROM passing); END $$',
    `CREATE VIEW sized AS SELECT pg_relation_size('passing')`,
    `CREATE VIEW labelled AS SELECT 'a'::pg_temp.label`,
    'CREATE FUNCTION labelled(pg_temp.label) RETURNS int RETURN 1',
    'CREATE CAST (pg_temp.label AS int) WITH INOUT',
  ])('cannot be used by an object that the other nodes have or get: %s', async (statement) => {
    const { run, client } = await session();
    await run('CREATE OR REPLACE FUNCTION lasting() RETURNS int RETURN 1');
    await client.query(`CREATE TEMP TABLE passing (); CREATE TYPE pg_temp.label AS ENUM ('a')`);
    await expect(run(statement)).rejects.toMatchObject({
      code: '0A000',
      message: 'a permanent object cannot depend on a temporary one in a coordinated database',
    });
    await client.end();
    await cluster.expectSame();
  });

  it('have functions beside them, which write to permanent ones and are replaced and dropped', async () => {
    const { run, client } = await session(2);
    const make = (table: string) =>
      `CREATE OR REPLACE FUNCTION pg_temp.found(OUT made ${table}, OUT caught text) RETURNS record AS $f$ BEGIN
        INSERT INTO ${table} VALUES (1) RETURNING * INTO made; EXCEPTION WHEN unique_violation THEN caught := 'there'; END $f$ LANGUAGE plpgsql`;
    await cluster.each('CREATE TABLE first (id int PRIMARY KEY)', 'CREATE TABLE second (id int PRIMARY KEY)');
    const call = 'SELECT caught FROM pg_temp.found()';
    const drop = 'DROP FUNCTION IF EXISTS pg_temp.found()';
    await run('BEGIN');
    for (const table of ['first', 'second']) for (const sql of [make(table), call, drop]) await run(sql);
    await run('COMMIT');
    await client.query(`${make('first')}; ${call}; ${drop}`);
    await run(make('second'));
    expect(await run(call)).toEqual(['there']);
    await run('DROP FUNCTION pg_temp.found');
    await expect(run(call)).rejects.toMatchObject({ code: '42883' });
    await cluster.expectSame();
    await client.end();
  });

  it('do not let an unprivileged role disable triggers', async () => {
    const { run, client } = await session();
    await run('CREATE ROLE nobody');
    await run('SET ROLE nobody');
    await run('BEGIN');
    await run('CREATE TEMP TABLE own (a int)');
    await run('SELECT multimaster.enter_temporary_schema()');
    expect(await run('SHOW session_replication_role')).toEqual(['origin']);
    await run('ROLLBACK');
    await client.end();
  });

  it('are not taken for catalogs by the functions that run as a superuser', async () => {
    const { run, client } = await session();
    await run('CREATE ROLE sly');
    await run('SET ROLE sly');
    await run(
      `CREATE FUNCTION pg_temp.who() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RAISE 'runs as %', current_user; END $$`,
    );
    await run('CREATE TEMP VIEW pg_locks AS SELECT * FROM pg_catalog.pg_locks WHERE (SELECT pg_temp.who())');
    expect(await run('SELECT multimaster.changes_only_temporary()')).toEqual([true]);
    // PostgreSQL searches pg_temp first unless search_path lists it. probe() and written() schema-qualify every name.
    const unguarded = `SELECT proname::text FROM pg_proc WHERE pronamespace = 'multimaster'::regnamespace
      AND (prosecdef OR proconfig IS NOT NULL) AND ('search_path=pg_catalog, pg_temp' = ANY (proconfig)) IS NOT TRUE ORDER BY 1`;
    expect(await run(unguarded)).toEqual(['probe', 'written']);
    await client.end();
  });

  it('go with a session that ends before its transaction is decided', async () => {
    const connect = async (): Promise<pg.Client> => {
      return await cluster.direct(1);
    };
    const [client, other] = [await connect(), await connect()];
    await client.query('SELECT multimaster.open_temporary_schema()');
    await client.query(
      `BEGIN; SELECT multimaster.create_temporary_table('orphan', 'false', '', '', '(a int)', '(a int)')`,
    );
    await client.query(`PREPARE TRANSACTION 'left'`);
    // The server closes the connection when it has removed the table.
    const ended = client.end();
    await other.query(`COMMIT PREPARED 'left'`);
    await ended;
    expect((await other.query(`SELECT FROM pg_class WHERE relname = 'orphan'`)).rowCount).toBe(0);
    await other.end();
  });

  it('are what permanent tables are made from, and views that are temporary then', async () => {
    const { run, client } = await session();
    await run('CREATE TEMP TABLE source (a int PRIMARY KEY, b text NOT NULL DEFAULT $$x$$ CHECK (b <> $$$$))');
    await run('CREATE INDEX ON source (b)');
    await run('INSERT INTO source VALUES (1), (2)');
    await run('CREATE TABLE made AS SELECT * FROM source');
    await run('SELECT a INTO chosen_ones FROM source WHERE a > 1');
    await run('CREATE TABLE like_it (LIKE source INCLUDING ALL)');
    await run('INSERT INTO like_it SELECT * FROM source');
    await cluster.expectSame();
    expect(await cluster.rows('SELECT * FROM made JOIN like_it USING (a, b) ORDER BY a')).toEqual([
      ['1', 'x'],
      ['2', 'x'],
    ]);
    await run('CREATE VIEW seen AS SELECT a FROM source');
    await run('CREATE OR REPLACE VIEW seen AS SELECT a, b FROM source');
    for (const again of [
      `CREATE VIEW seen AS SELECT 'create or replace view seen ' FROM source`,
      '/* CREATE OR REPLACE VIEW seen */ CREATE VIEW seen AS SELECT a FROM source -- or replace',
      'DO $$BEGIN CREATE OR REPLACE VIEW seen AS SELECT a, b FROM source; CREATE VIEW seen AS TABLE source; END$$',
    ])
      await expect(run(again)).rejects.toMatchObject({ code: '42P07' });
    await run(`-- CREATE VIEW seen
      CREATE OR /* it's */ REPLACE VIEW "seen" AS SELECT a, b FROM source`);
    await run(`DO $$BEGIN EXECUTE 'CREATE OR ' || 'REPLACE VIEW Seen AS SELECT a, b FROM source'; END$$`);
    await expect(run('CREATE VIEW public.elsewhere AS SELECT a FROM source')).rejects.toMatchObject({ code: '42P16' });
    await run('INSERT INTO made SELECT a + 2, b FROM seen');
    expect(await run('SELECT count(*)::int FROM made')).toEqual([4]);
    await expect(run('CREATE MATERIALIZED VIEW kept_view AS TABLE source')).rejects.toThrow('must not use temporary');
    await run('CREATE STATISTICS of_source ON a, b FROM source');
    await run('ALTER STATISTICS of_source SET STATISTICS 10');
    await run('DROP STATISTICS of_source');
    await expect(run('GRANT SELECT ON source, made TO PUBLIC')).rejects.toThrow('temporary and permanent');
    await client.end();
    await expect(cluster.run('TABLE seen')).rejects.toMatchObject(MISSING);
    await cluster.expectSame();
  });

  it('keep no node from returning, be they left by a crash or of a session that is still there', async () => {
    await cluster.each(`CREATE TYPE mood AS ENUM ('a')`, 'CREATE TABLE crashed (a int)', 'CREATE TABLE lived (a int)');
    const { run, client } = await session(3);
    client.on('error', () => undefined);
    await run('CREATE TEMP VIEW of_crashed AS TABLE crashed');
    await run('CREATE TEMP TABLE moods (id int GENERATED ALWAYS AS IDENTITY, m mood)');
    await cluster.cluster.dev('kill', '3', 'postgres');
    await cluster.cluster.dev('kill', '3', 'proxy');
    await cluster.on(1, 'ALTER TABLE crashed ALTER a TYPE bigint', 'DROP TYPE mood', 'DROP TABLE lived');
    await cluster.cluster.dev('start', '3', 'postgres');
    const direct = new pg.Client({ connectionString: cluster.cluster.node(3).postgresUri });
    const errors: unknown[] = [];
    direct.on('error', (error) => errors.push(error));
    await direct.connect();
    await direct.query('CREATE TEMP VIEW of_lived AS TABLE lived');
    await cluster.cluster.dev('start', '3', 'proxy');
    await cluster.cluster.ready();
    await cluster.expectSame(60_000);
    expect(errors.at(0)).toMatchObject({ code: '57P01' });
  });
});
