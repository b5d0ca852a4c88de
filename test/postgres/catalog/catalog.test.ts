import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import type pg from 'pg';
import { installCatalog, uninstallCatalog } from '../../../src/catalog/install.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';
import type { TestPostgres } from '../../support/postgres.ts';

const STRIDE = 16;
const NODE = 3;

describe.each(BOTH_VERSIONS)('the catalog on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let client: pg.Client;
  let count = 0;

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    const template = await server.connect();
    await template.query('CREATE ROLE app LOGIN');
    await template.query('CREATE DATABASE template');
    await template.end();
    const inside = await server.connect({ database: 'template' });
    await installCatalog(inside, { nodeId: NODE, stride: STRIDE });
    await inside.end();
  });
  afterAll(() => server.stop());

  /** Gives each test its own database, in which schema `multimaster` is installed for node 3. */
  beforeEach(async () => {
    const admin = await server.connect();
    const database = `d${++count}`;
    await admin.query(`CREATE DATABASE ${database} TEMPLATE template`);
    await admin.end();
    client = await server.connect({ database });
    return () => client.end();
  });

  /** Runs a schema statement after announcing it in `multimaster.ddl`, as the proxy does for a client. */
  async function announced(ddl: string, on = client): Promise<void> {
    await on.query('BEGIN');
    await on.query(`SELECT set_config('multimaster.ddl', 'x', true)`);
    await on.query(ddl);
    await on.query('COMMIT');
  }

  /** Replays a statement from before sequence blocks. */
  const replayOld = (ddl: string) =>
    client.query(`SET LOCAL session_replication_role = replica; SET LOCAL multimaster.sequences = steps; ${ddl}`);

  /** Returns the SQLSTATE with which `run` fails, or undefined if it succeeds. */
  async function failure(run: Promise<unknown>): Promise<string | undefined> {
    try {
      await run;
      return undefined;
    } catch (error) {
      await client.query('ROLLBACK');
      return (error as pg.DatabaseError).code;
    }
  }

  async function column<T>(query: string): Promise<T[]> {
    const { rows } = await client.query<[T]>({ text: query, rowMode: 'array' });
    return rows.map(([value]) => value);
  }

  const identity = async (table: string): Promise<string> =>
    (await column<string>(`SELECT relreplident FROM pg_class WHERE oid = '${table}'::regclass`))[0];
  const take = async (sequence: string, n: number): Promise<number[]> =>
    (await column<string>(`SELECT nextval('${sequence}') FROM generate_series(1, ${n})`)).map(Number);

  describe('replica identity', () => {
    it('is recorded without a conflict between SERIALIZABLE transactions on unrelated tables', async () => {
      // After ANALYZE, the planner reads the small table multimaster.identity with a sequential scan.
      await announced('CREATE TABLE first (x int)');
      await client.query('ANALYZE multimaster.identity');
      const sessions = [client, await server.connect({ database: `d${count}` })];
      for (const [i, session] of sessions.entries())
        await session.query(`BEGIN ISOLATION LEVEL SERIALIZABLE;
          SELECT set_config('multimaster.ddl', 'x', true); CREATE TABLE t${i} (x int)`);
      for (const session of sessions) await session.query('COMMIT');
      await sessions[1].end();
      expect([await identity('t0'), await identity('t1')]).toEqual(['f', 'f']);
    });

    it('is FULL where there is no primary key, however the table was created', async () => {
      await announced('CREATE TABLE a (x int)');
      await announced('CREATE TABLE b (x int PRIMARY KEY)');
      await announced('CREATE TABLE c AS SELECT 1 AS x');
      await announced('SELECT 1 AS x INTO d');
      await announced('CREATE SCHEMA s CREATE TABLE e (x int)');
      await announced('CREATE TABLE f (x int PRIMARY KEY DEFERRABLE)');
      await announced('CREATE UNLOGGED TABLE g (x int)');
      await announced('CREATE TABLE h (LIKE b INCLUDING ALL)');
      let found = '';
      for (const table of ['a', 'b', 'c', 'd', 's.e', 'f', 'g', 'h']) found += await identity(table);
      expect(found).toBe('fdfffffd');
    });

    it('follows the primary key', async () => {
      await announced('CREATE TABLE t (x int)');
      await announced('ALTER TABLE t ADD PRIMARY KEY (x)');
      expect(await identity('t')).toBe('d');
      await announced('ALTER TABLE t DROP CONSTRAINT t_pkey');
      expect(await identity('t')).toBe('f');
      await announced('ALTER TABLE t ADD y int PRIMARY KEY');
      await announced('ALTER TABLE t DROP COLUMN y');
      expect(await identity('t')).toBe('f');
      await announced(`CREATE TYPE mood AS ENUM ('a')`);
      await announced('CREATE TABLE u (m mood PRIMARY KEY, x int)');
      await announced('DROP TYPE mood CASCADE');
      expect(await identity('u')).toBe('f');
    });

    it('is set for each leaf partition separately', async () => {
      await announced('CREATE TABLE p (x int, y int) PARTITION BY RANGE (x)');
      await announced('CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (10)');
      await announced('CREATE TABLE p2 (x int, y int)');
      await announced('ALTER TABLE p ATTACH PARTITION p2 FOR VALUES FROM (10) TO (20)');
      expect([await identity('p1'), await identity('p2')]).toEqual(['f', 'f']);
      await announced('ALTER TABLE p ADD PRIMARY KEY (x)');
      expect([await identity('p1'), await identity('p2')]).toEqual(['d', 'd']);
      await announced('ALTER TABLE p DROP CONSTRAINT p_pkey');
      expect([await identity('p1'), await identity('p2')]).toEqual(['f', 'f']);
      await client.query('INSERT INTO p VALUES (1, 1), (11, 1); UPDATE p SET y = 2; DELETE FROM p WHERE x = 1');
    });

    it("keeps the user's choice as long as it is usable", async () => {
      await announced('CREATE TABLE t (x int NOT NULL, y int PRIMARY KEY)');
      await announced('CREATE UNIQUE INDEX t_x ON t (x)');
      await announced('ALTER TABLE t REPLICA IDENTITY USING INDEX t_x');
      expect(await identity('t')).toBe('i');
      await announced('ALTER TABLE t ADD z int');
      expect(await identity('t')).toBe('i');
      await announced('ALTER TABLE t REPLICA IDENTITY FULL');
      await announced('ALTER TABLE t DROP z');
      expect(await identity('t')).toBe('f');
      const notices: unknown[] = [];
      client.on('notice', ({ message }) => notices.push(message));
      await announced('ALTER TABLE t REPLICA IDENTITY NOTHING');
      expect(notices).toEqual(['table "public.t" keeps its key as replica identity']);
      expect(await identity('t')).toBe('d');
      await announced('ALTER TABLE t REPLICA IDENTITY FULL');
      expect(await identity('t')).toBe('f');
    });

    it('lets tables with generated columns be changed', async () => {
      const expectChanges = async (table: string): Promise<void> => {
        // PostgreSQL checks the replica identity only of a published table.
        expect(await column(`SELECT pubname FROM pg_publication_tables WHERE tablename = '${table}'`)).toEqual([
          'pgmm',
        ]);
        await client.query(`INSERT INTO ${table} VALUES (1)`);
        expect(await column(`UPDATE ${table} SET x = 2 RETURNING y`)).toEqual([3]);
        expect(await column(`DELETE FROM ${table} RETURNING y`)).toEqual([3]);
      };
      await announced('CREATE TABLE t (x int, y int GENERATED ALWAYS AS (x + 1) STORED)');
      await expectChanges('t');
      if (server.major < 18) return;
      await announced('CREATE TABLE v (x int NOT NULL UNIQUE, y int GENERATED ALWAYS AS (x + 1) VIRTUAL)');
      await expectChanges('v');
    });

    it('is FULL where PostgreSQL does not send all of a key', async () => {
      const full = server.major < 18;
      const slug = 'tenant int NOT NULL, name text, slug text GENERATED ALWAYS AS (lower(name)) STORED NOT NULL';
      await announced(`CREATE TABLE p (${slug}, PRIMARY KEY (tenant, slug))`);
      await announced(`CREATE TABLE i (${slug}, UNIQUE (slug, tenant))`);
      await announced('ALTER TABLE i REPLICA IDENTITY USING INDEX i_slug_tenant_key');
      await announced(`CREATE TABLE beside (${slug}, PRIMARY KEY (tenant) INCLUDE (slug))`);
      expect([await identity('p'), await identity('i'), await identity('beside')]).toEqual(
        full ? ['f', 'f', 'd'] : ['d', 'i', 'd'],
      );
      await announced('ALTER TABLE p DROP CONSTRAINT p_pkey, ADD PRIMARY KEY (tenant)');
      expect(await identity('p')).toBe('d');
    });
  });

  describe('interleaved sequences', () => {
    it('are not created by a client, whatever it sets', async () => {
      await client.query('SET multimaster.sequences = steps');
      await announced('CREATE SEQUENCE s');
      expect(await take('s', 3)).toEqual([1, 2, 3]);
    });

    it('return values of this node’s residue class', async () => {
      await replayOld('CREATE TABLE t (a serial, b bigserial, c smallserial, d int GENERATED ALWAYS AS IDENTITY)');
      for (const name of ['a', 'b', 'c', 'd']) expect(await take(`t_${name}_seq`, 3)).toEqual([3, 19, 35]);
      await replayOld(
        'CREATE TABLE u (id int GENERATED BY DEFAULT AS IDENTITY (START 100 INCREMENT 10 CACHE 5) PRIMARY KEY)',
      );
      expect(await take('u_id_seq', 3)).toEqual([120, 280, 440]);
      await replayOld('CREATE SEQUENCE s INCREMENT -1');
      expect(await take('s', 3)).toEqual([-3, -19, -35]);
      await announced('CREATE TEMP SEQUENCE own');
      expect(await take('own', 3)).toEqual([1, 2, 3]);
    });

    it('stay in that class, whatever is altered', async () => {
      await replayOld('CREATE TABLE t (id serial PRIMARY KEY)');
      await announced('ALTER TABLE t ADD x int');
      await announced('ALTER SEQUENCE t_id_seq OWNED BY NONE');
      await announced('ALTER SEQUENCE t_id_seq AS bigint');
      expect(await take('t_id_seq', 2)).toEqual([3, 19]);
      await announced('ALTER SEQUENCE t_id_seq RESTART WITH 100');
      expect(await take('t_id_seq', 2)).toEqual([115, 131]);
      await announced('ALTER SEQUENCE t_id_seq RESTART');
      expect(await take('t_id_seq', 1)).toEqual([3]);
      await announced('ALTER SEQUENCE t_id_seq START WITH 1000');
      expect(await take('t_id_seq', 1)).toEqual([19]);
      expect(await failure(announced('ALTER SEQUENCE t_id_seq INCREMENT BY 2'))).toBe('0A000');
      await announced('ALTER SEQUENCE t_id_seq INCREMENT BY 2 RESTART WITH 2001');
      expect(await take('t_id_seq', 2)).toEqual([2021, 2053]);
    });

    it('keep their increment unless they restart, because another node may be further ahead', async () => {
      await replayOld('CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY, other serial)');
      expect(await failure(announced('ALTER TABLE t ALTER id SET INCREMENT BY 2'))).toBe('0A000');
      expect(await failure(announced('ALTER TABLE t ALTER id SET INCREMENT BY 2 RESTART'))).toBe('0A000');
      await announced('ALTER TABLE t ALTER id SET INCREMENT BY 2 RESTART WITH 101');
      expect(await take('t_id_seq', 2)).toEqual([101, 133]);
      await announced('ALTER TABLE t ALTER id RESTART 1001 SET INCREMENT BY 1');
      expect(await take('t_id_seq', 2)).toEqual([1011, 1027]);
      // Run the statement the way the other nodes replay it.
      await client.query('SET session_replication_role = replica');
      await client.query('ALTER TABLE t ALTER id SET INCREMENT BY 2 RESTART WITH 2001');
      expect(await take('t_id_seq', 2)).toEqual([2021, 2053]);
    });

    it('return to that class after TRUNCATE … RESTART IDENTITY, CYCLE and identity RESTART', async () => {
      await replayOld('CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY)');
      await take('t_id_seq', 5);
      await client.query('TRUNCATE t RESTART IDENTITY');
      expect(await take('t_id_seq', 2)).toEqual([3, 19]);
      await announced('ALTER TABLE t ALTER id RESTART WITH 50');
      expect(await take('t_id_seq', 1)).toEqual([51]);
      await replayOld('CREATE SEQUENCE c MAXVALUE 40 CYCLE');
      expect(await take('c', 5)).toEqual([3, 19, 35, 3, 19]);
      await replayOld('CREATE SEQUENCE d INCREMENT -1 MINVALUE 1 MAXVALUE 40 CYCLE');
      expect(await take('d', 5)).toEqual([38, 22, 6, 38, 22]);
    });

    it('end where their range ends, and are refused where it is too small to be divided', async () => {
      await replayOld('CREATE SEQUENCE s MAXVALUE 20');
      expect(await take('s', 2)).toEqual([3, 19]);
      expect(await failure(take('s', 1))).toBe('2200H');
      await replayOld('CREATE SEQUENCE n');
      expect(await failure(announced('ALTER SEQUENCE n MAXVALUE 15'))).toBe('0A000');
      await replayOld('CREATE SEQUENCE e START 19 MAXVALUE 20');
      expect(await failure(take('e', 1))).toBe('2200H');
    });

    it('take over the blocks allocated to their node, and report when they extend one', async () => {
      await replayOld('CREATE SEQUENCE s');
      await client.query(`SELECT multimaster.divide_values('s', '[[3, "{[1,100)}", true]]', false)`);
      const run = 'SELECT first::int, quiet_high::int < 100 AS ends FROM multimaster.sequence_run';
      expect((await client.query(run)).rows).toEqual([{ first: 1, ends: true }]);
      await take('s', 50);
      await client.query('BEGIN');
      await client.query(`SELECT nextval('s')`);
      const [reported] = await column("SELECT multimaster.claim_values(true, '{1,2,3}', '{}')");
      expect(JSON.parse(String(reported))).toEqual([
        { sequence: 'public.s', fresh: false, blocks: [[3, '{[1,1844)}', true]] },
      ]);
      await client.query('COMMIT');
    });
  });

  describe('DDL that was not announced', () => {
    it.each([
      'CREATE TABLE t (x int)',
      'DO $$ BEGIN CREATE TABLE t (x int); END $$',
      'DO $$ BEGIN EXECUTE $x$CREATE TABLE t AS SELECT 1$x$; END $$',
      'CREATE FUNCTION f() RETURNS int LANGUAGE sql AS $$ SELECT 1 $$',
      'DROP TABLE old',
      'DROP SCHEMA s CASCADE',
      'ALTER TABLE old ADD x int',
      'CREATE EXTENSION hstore',
      'GRANT SELECT ON old TO PUBLIC',
      'CREATE TEMP TABLE x AS SELECT nest()',
      'DROP OWNED BY app',
    ])('%s is refused', async (ddl) => {
      await announced('CREATE TABLE old (id int PRIMARY KEY)');
      await announced('CREATE SCHEMA s');
      await announced(
        `CREATE FUNCTION nest() RETURNS int LANGUAGE plpgsql AS $$ BEGIN CREATE TABLE n (x int); RETURN 1; END $$`,
      );
      expect(await failure(client.query(ddl))).toBe('0A000');
    });

    it('is refused inside an announced statement', async () => {
      await announced(
        `CREATE FUNCTION nest() RETURNS int LANGUAGE plpgsql AS $$ BEGIN CREATE TABLE n (x int); RETURN 1; END $$`,
      );
      expect(await failure(announced('CREATE TABLE t AS SELECT nest()'))).toBe('0A000');
      expect(await column(`SELECT 1 FROM pg_class WHERE relname IN ('t', 'n')`)).toEqual([]);
      await announced('CREATE TABLE ok (x int)');
    });

    it('may concern temporary objects, and may be part of an extension or of maintenance', async () => {
      await client.query(`DO $$ BEGIN
        CREATE TEMP TABLE t (id serial PRIMARY KEY, x int DEFAULT 1); CREATE INDEX ON t (x); ALTER TABLE t ADD y int;
        CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
        DROP TABLE t; CREATE TEMP VIEW v AS SELECT 1;
      END $$`);
      await announced('CREATE EXTENSION hstore');
      await announced('ALTER EXTENSION hstore UPDATE');
      await announced('CREATE MATERIALIZED VIEW m AS SELECT 1 AS x');
      await announced('CREATE UNIQUE INDEX ON m (x)');
      await client.query('BEGIN');
      await client.query(`SELECT set_config('multimaster.ddl', 'x', true)`);
      await client.query('REFRESH MATERIALIZED VIEW CONCURRENTLY m');
      await client.query('COMMIT');
      await client.query('REINDEX TABLE pg_class');
      expect(await column('SELECT pg_current_xact_id_if_assigned()')).toEqual([null]);
    });

    it('is checked statement by statement, also across savepoints', async () => {
      await client.query('BEGIN');
      await client.query('SAVEPOINT a');
      await expect(client.query('CREATE TABLE t (x int)')).rejects.toThrow('not supported here');
      await client.query('ROLLBACK TO a');
      await client.query(`SELECT set_config('multimaster.ddl', 'x', true)`);
      await client.query('CREATE TABLE t (x int)');
      await expect(client.query('CREATE TABLE u (x int)')).rejects.toThrow('not supported here');
      await client.query('ROLLBACK');
    });

    it('works for an ordinary role, whose rights are not widened', async () => {
      await announced('GRANT CREATE ON SCHEMA public TO app');
      const { rows } = await client.query<{ name: string }>('SELECT current_database() AS name');
      const app = await server.connect({ user: 'app', database: rows[0].name });
      await announced('CREATE TABLE t (id serial, x int)', app);
      expect(await identity('t')).toBe('f');
      await expect(app.query('SELECT * FROM multimaster.installation')).rejects.toThrow('permission denied');
      await expect(app.query(`SELECT multimaster.execute_quietly('DROP TABLE t')`)).rejects.toThrow(
        'permission denied',
      );
      await app.end();
    });

    it('is allowed in a replaying session, which still maintains identities and sequences', async () => {
      await client.query('SET session_replication_role = replica; SET multimaster.sequences = steps');
      await client.query('CREATE TABLE t (id serial, x int)');
      expect(await identity('t')).toBe('f');
      expect(await take('t_id_seq', 2)).toEqual([3, 19]);
      await client.query('INSERT INTO t (x) VALUES (1)');
      await client.query('ALTER TABLE t ADD r float DEFAULT random(), ADD n timestamptz DEFAULT now()');
      await client.query('DROP TABLE t');
      expect(await column('SELECT * FROM multimaster.sequence')).toEqual([]);
      expect(await column('SELECT * FROM multimaster.identity')).toEqual([]);
    });

    it('can be prepared', async () => {
      await client.query('BEGIN');
      await client.query(`SELECT set_config('multimaster.ddl', 'x', true)`);
      await client.query('CREATE TABLE t (id serial, e int DEFAULT 1)');
      await client.query('INSERT INTO t VALUES (DEFAULT)');
      const gid = `g${count}`;
      await client.query(`PREPARE TRANSACTION '${gid}'`);
      expect(await column(`SELECT current_setting('multimaster.ddl_stack')`)).toEqual(['']);
      await announced('CREATE TABLE other (id serial)');
      await client.query(`COMMIT PREPARED '${gid}'`);
      expect(await take('t_id_seq', 1)).toEqual([2]);
      expect(await identity('t')).toBe('f');
    });

    it('does not interfere with CREATE INDEX CONCURRENTLY and DROP INDEX CONCURRENTLY', async () => {
      await announced('CREATE TABLE t (x int)');
      const indexes = () => column(`SELECT indisvalid FROM pg_index WHERE indrelid = 't'::regclass`);
      const stack = () => column(`SELECT current_setting('multimaster.ddl_stack')`);
      await client.query(`SET multimaster.ddl = 'x'`);
      await client.query('CREATE INDEX CONCURRENTLY i ON t (x)');
      expect([await indexes(), await stack()]).toEqual([[true], ['']]);
      await client.query(`SET multimaster.ddl = 'x'`);
      await client.query('DROP INDEX CONCURRENTLY i');
      expect([await indexes(), await stack()]).toEqual([[], ['']]);
    });
  });

  describe('changes of rows by ALTER TABLE', () => {
    beforeEach(async () => {
      await announced('CREATE TABLE t (id int PRIMARY KEY, x int, s text)');
      await announced('CREATE TABLE empty (id int PRIMARY KEY, x int)');
      await client.query(`INSERT INTO t VALUES (1, 1, '1')`);
      await announced('CREATE DOMAIN any_id AS uuid DEFAULT gen_random_uuid() CHECK (VALUE IS NOT NULL)');
      await announced('CREATE DOMAIN id_again AS any_id');
      await announced('CREATE DOMAIN moment AS timestamptz DEFAULT now()');
      await announced('CREATE DOMAIN seven AS int DEFAULT 7');
      await announced(`CREATE TYPE mood AS ENUM ('now', 'later')`);
    });

    it.each([
      'ADD y float DEFAULT random()',
      'ADD y uuid DEFAULT gen_random_uuid()',
      'ADD y timestamptz DEFAULT now()',
      'ADD y timestamptz DEFAULT CURRENT_TIMESTAMP',
      'ADD y serial',
      'ADD y int GENERATED ALWAYS AS IDENTITY',
      `ADD y timestamptz DEFAULT 'now'`,
      `ADD y date DEFAULT $$ Today $$`,
      `ADD y date[] DEFAULT '{2020-01-01,tomorrow}'`,
      `ADD y tstzrange DEFAULT '[yesterday 10:00,)'`,
      `ADD y int DEFAULT 'today'::date - '2020-01-01'::date`,
      `ADD y date DEFAULT 'now'::text::date`,
      `ADD y timestamptz DEFAULT 'now', ALTER x TYPE bigint`,
      `ADD y timestamptz DEFAULT 'now', ALTER y SET DEFAULT NULL`,
      `ADD y timestamptz DEFAULT now(), ALTER x TYPE bigint`,
      'ADD y any_id',
      'ADD y id_again',
      'ADD y moment',
      'ALTER x TYPE float USING random()',
      'ALTER x TYPE timestamptz USING now()',
      'ALTER x TYPE timestamptz USING CURRENT_TIMESTAMP',
      `ALTER x TYPE timestamptz USING 'now'`,
      `ALTER x TYPE bool USING id > 1 AND '2020-01-01' < date 'today'`,
      'ADD y int DEFAULT 7',
      `ADD y text DEFAULT upper('x')`,
      `ADD y text DEFAULT 'now'`,
      `ADD y mood DEFAULT 'now'`,
      `ADD y mood DEFAULT 'now'::text::mood`,
      `ADD today timestamptz DEFAULT '2020-01-01', ADD known text DEFAULT 'nowhere'`,
      'ADD y seven',
      `ADD y any_id DEFAULT '00000000-0000-0000-0000-000000000000'`,
      'ADD y int GENERATED ALWAYS AS (x * 2) STORED',
      'ADD y timestamptz, ALTER y SET DEFAULT now()',
      'ALTER x TYPE bigint',
      'ALTER s TYPE int USING s::int',
      'ALTER s TYPE int USING (length(s) + x)',
      'ALTER x SET DEFAULT random()',
    ])('%s is allowed', async (change) => {
      await announced(`ALTER TABLE t ${change}`);
    });
  });

  it('refuses rows that are too long to be decoded, by the column, as any role', async () => {
    for (const sql of [
      ...['CREATE TABLE long (id int PRIMARY KEY, "a b" text, data bytea)', 'GRANT INSERT ON long TO app'],
      ...['CREATE TABLE loose (data bytea)', 'GRANT INSERT, SELECT, UPDATE ON loose TO app'],
      ...['ALTER TABLE long ALTER data SET STORAGE EXTERNAL', 'ALTER TABLE loose ALTER data SET STORAGE EXTERNAL'],
    ])
      await announced(sql);
    const refusal = async (...statements: string[]) => {
      await client.query('BEGIN; SET LOCAL ROLE app');
      for (const sql of statements) await client.query(sql);
      const refused = client.query('SELECT multimaster.refuse_long_rows(100000, 10)');
      const error = await refused.then(
        () => undefined,
        (failure: unknown) => failure as pg.DatabaseError,
      );
      await client.query('ROLLBACK');
      return error && [error.code, error.table, error.column];
    };
    const bytes = (length: number) => `convert_to(repeat('x', ${length}), 'UTF8')`;
    expect(await refusal(`INSERT INTO long VALUES (1, NULL, ${bytes(49_000)})`)).toBeUndefined();
    expect(await refusal(`INSERT INTO long VALUES (1, NULL, ${bytes(51_000)})`)).toEqual(['54000', 'long', 'data']);
    const both = `INSERT INTO long VALUES (1, repeat('é', 30000), ${bytes(25_000)})`;
    expect(await refusal('SAVEPOINT s', both, 'RELEASE s')).toEqual(['54000', 'long', 'a b']);
    expect(await refusal('SAVEPOINT s', both, 'ROLLBACK TO s')).toBeUndefined();
    // An UPDATE of this table sends both the old and the new row, which together exceed the limit.
    const insert = `INSERT INTO loose VALUES (${bytes(30_000)})`;
    expect(await refusal(insert)).toBeUndefined();
    expect(await refusal(insert, `UPDATE loose SET data = data || '\\x00'`)).toEqual(['54000', 'loose', 'data']);
  });

  it('frees no value of a sequence that is handed out while the node moves to another block', async () => {
    const [user, watcher] = await Promise.all([1, 2].map(() => server.connect({ database: `d${count}` })));
    await client.query(`SET session_replication_role = replica; CREATE SEQUENCE s AS smallint;
      INSERT INTO multimaster.sequence_block VALUES ('s', ${NODE}, '{[1,64)}', true), ('s', 1, '{[64,128)}', true);
      SELECT multimaster.note_run('s', 1), setval('s', 55);
      ALTER FUNCTION multimaster.extend_values RESET lock_timeout`);
    await user.query(`BEGIN; SELECT nextval('s')`);
    const moved = client.query(`SELECT multimaster.extend_values('s', '{1,${NODE}}')`);
    const waits = async () => (await watcher.query('SELECT FROM pg_locks WHERE NOT granted')).rowCount;
    await expect.poll(waits, { timeout: 30_000 }).toBe(1);
    await user.query(`SELECT nextval('s'), nextval('s'); COMMIT`);
    await moved;
    const [held] = await column(`SELECT held::text FROM multimaster.sequence_block WHERE node = ${NODE}`);
    expect(held).toMatch(/^\{\[1,59\),\[128,/);
    await Promise.all([user.end(), watcher.end()]);
  });

  it('allocates no values of a sequence that another node allocates at the same time', async () => {
    const [replay, watcher] = await Promise.all([1, 2].map(() => server.connect({ database: `d${count}` })));
    await client.query(`SET session_replication_role = replica;
      CREATE SEQUENCE s; SELECT multimaster.begin_values('s', 1, '{1,${NODE}}');
      UPDATE multimaster.sequence_block SET used = true; SELECT setval('s', 30000);
      ALTER FUNCTION multimaster.extend_values RESET lock_timeout`);
    await replay.query(`BEGIN;
      SELECT multimaster.divide_values('s', '[[0, "{}", true], [1, "{[32769,99000)}", true]]', false)`);
    const extended = client.query(`SELECT multimaster.extend_values('s', '{1,${NODE}}')`);
    const waiters = async () => (await watcher.query('SELECT FROM pg_locks WHERE NOT granted')).rowCount;
    await expect.poll(waiters, { timeout: 30_000 }).toBe(1);
    await replay.query('COMMIT');
    await extended;
    expect(await column(`SELECT nextval('s')::int`)).toEqual([99_000]);
    const stale = `SELECT multimaster.take_values('s', '[70000,80000)', true, '{1,${NODE}}', false)`;
    expect(await failure(client.query(stale))).toBe('40001');
    const replayed = (block: string) => `SELECT multimaster.check_blocks('s', '[[1, "{${block}}", true]]')`;
    expect(await failure(replay.query(replayed('[32769,99001)')))).toBe('40001');
    await replay.query(replayed('[32769,99000),[900000,990000)'));
    await Promise.all([replay.end(), watcher.end()]);
  });

  it('skips no values of a sequence while a transaction is checking those that it took', async () => {
    const user = await server.connect({ database: `d${count}` });
    await client.query(`SET session_replication_role = replica;
      CREATE SEQUENCE s; SELECT multimaster.begin_values('s', 1, '{1,${NODE}}');
      UPDATE multimaster.sequence_block SET used = true; SELECT multimaster.note_run('s', 1), setval('s', 25000)`);
    const extend = `SELECT multimaster.extend_values('s', '{1,${NODE}}')`;
    const check = async () =>
      (await user.query<{ claim: unknown }>(`SELECT multimaster.claim('s', false, '{1,${NODE}}')`)).rows[0].claim;
    // multimaster.claim() holds this lock while it reads the node's current range of values and the sequence's
    // position.
    const lock = `SELECT FROM multimaster.sequence_block WHERE node = ${NODE} FOR UPDATE NOWAIT`;
    await user.query(`BEGIN; SELECT nextval('s'); SAVEPOINT checking; ${lock}`);
    expect(await failure(client.query(extend))).toBe('55P03');
    expect(await check()).toHaveProperty('due');

    await user.query('ROLLBACK TO checking');
    await client.query(extend);
    expect(await column(`SELECT nextval('s')::int`)).toEqual([65_537]);
    expect(await check()).toBeNull();

    // When skip_to() returns false, it must not keep the row lock.
    await client.query('BEGIN');
    expect(await column(`SELECT multimaster.skip_to('s', '[65537,65540)', 200000)`)).toEqual([false]);
    expect((await user.query(lock)).rowCount).toBe(1);
    await Promise.all([client.query('ROLLBACK'), user.end()]);
  });

  it('adopts existing objects, is idempotent, and restores them when it is removed', async () => {
    await uninstallCatalog(client);
    expect(await column(`SELECT 1 FROM pg_namespace WHERE nspname = 'multimaster'`)).toEqual([]);
    await client.query(`
      CREATE TABLE t (id serial, x int);
      INSERT INTO t (x) SELECT 1 FROM generate_series(1, 10);
      CREATE TABLE n (id int PRIMARY KEY); ALTER TABLE n REPLICA IDENTITY NOTHING;
      CREATE TABLE behind (id serial PRIMARY KEY); INSERT INTO behind VALUES (500);
      CREATE SEQUENCE tiny MAXVALUE 3`);
    const before = await client.query('SELECT s.* FROM pg_sequence s ORDER BY seqrelid');
    for (let i = 0; i < 2; i++) {
      await installCatalog(client, { nodeId: NODE, stride: STRIDE });
      expect([await identity('t'), await identity('n')]).toEqual(['f', 'd']);
    }
    const xmin = `SELECT xmin FROM pg_class WHERE relname = 't' UNION ALL SELECT xmin FROM multimaster.installation`;
    const unchanged = await column(xmin);
    await installCatalog(client, { nodeId: NODE, stride: STRIDE });
    expect(await column(xmin)).toEqual(unchanged);
    expect((await client.query('SELECT s.* FROM pg_sequence s ORDER BY seqrelid')).rows).toEqual(before.rows);
    expect(await take('t_id_seq', 2)).toEqual([11, 12]);

    await uninstallCatalog(client);
    expect([await identity('t'), await identity('n')]).toEqual(['d', 'n']);
    expect((await client.query('SELECT s.* FROM pg_sequence s ORDER BY seqrelid')).rows).toEqual(before.rows);
    expect(await take('t_id_seq', 1)).toEqual([13]);
    await client.query('CREATE TABLE plain (x int)');
    expect(await column('SELECT pubname FROM pg_publication')).toEqual([]);
  });

  it('runs its catalog queries without JIT compilation', async ({ skip }) => {
    const [canCompile] = await column('SELECT pg_jit_available()');
    if (canCompile !== true) skip();
    const plans: string[] = [];
    const recordPlan = ({ message = '' }: { message?: string | undefined }): void => void plans.push(message);
    client.on('notice', recordPlan);
    await client.query(`LOAD 'auto_explain'; BEGIN; SET LOCAL jit_above_cost = 1; SET LOCAL track_counts = off;
      SET LOCAL auto_explain.log_min_duration = 0; SET LOCAL auto_explain.log_nested_statements = on;
      SET LOCAL auto_explain.log_level = notice; SELECT multimaster.refuse_catalog_writes(); ROLLBACK`);
    client.off('notice', recordPlan);
    const ofLocks = plans.filter((plan) => plan.includes('pg_lock_status'));
    expect(ofLocks).not.toEqual([]);
    expect(ofLocks.filter((plan) => plan.includes('JIT:'))).toEqual([]);
  });

  it('adapts ENABLE ALWAYS triggers, and restores them when it is uninstalled', async () => {
    await uninstallCatalog(client);
    await client.query(`CREATE TABLE audited (a int);
      CREATE FUNCTION object() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$;
      CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW WHEN (new.a > 0) EXECUTE FUNCTION object();
      ALTER TABLE audited ENABLE ALWAYS TRIGGER audit`);
    const definition = () =>
      column(`SELECT pg_get_triggerdef(oid) || tgenabled::text FROM pg_trigger WHERE tgname = 'audit'`);
    const asReplay = () => client.query('SET LOCAL session_replication_role = replica; INSERT INTO audited VALUES (1)');
    const before = await definition();
    await installCatalog(client, { nodeId: 1, stride: 16 });
    await asReplay();
    await expect(client.query('INSERT INTO audited VALUES (1)')).rejects.toThrow('fired');
    await uninstallCatalog(client);
    expect(await definition()).toEqual(before);
    await expect(asReplay()).rejects.toThrow('fired');
  });

  it('restores pg_stat_activity and the built-in functions that it has given a body', async () => {
    const BUILT_INS = `SELECT pg_get_functiondef(oid) FROM pg_proc WHERE oid < 16384 AND prokind = 'f'
      UNION ALL SELECT pg_get_viewdef('pg_stat_activity') ORDER BY 1`;
    await uninstallCatalog(client);
    const untouched = await server.connect();
    const { rows } = await untouched.query<[string]>({ text: BUILT_INS, rowMode: 'array' });
    await untouched.end();
    expect(await column(BUILT_INS)).toEqual(rows.flat());
  });

  it('extends pg_stat_activity at a later start if a prepared transaction has read it', async () => {
    const isExtended = async () => {
      await installCatalog(client, { nodeId: NODE, stride: STRIDE });
      return (await column(`SELECT pg_get_viewdef('pg_stat_activity') ~ 'other_sessions'`))[0];
    };
    await uninstallCatalog(client);
    await client.query(`BEGIN; SELECT FROM pg_stat_activity; PREPARE TRANSACTION 'reader'`);
    expect(await isExtended()).toBe(false);
    await client.query(`COMMIT PREPARED 'reader'`);
    expect(await isExtended()).toBe(true);
  });

  it('restores the built-in pg_notify() once nothing depends on its replacement', async () => {
    const own = async () => (await column(`SELECT proname FROM pg_proc WHERE oid = 3036`))[0];
    expect(await own()).toBe('pg_notify_here');
    await announced(`CREATE VIEW told AS SELECT pg_notify('a', 'b') IS NULL AS nothing`);
    await uninstallCatalog(client);
    expect(await own()).toBe('pg_notify_here');
    await client.query(`LISTEN a; SELECT * FROM told; DROP VIEW told`);
    await uninstallCatalog(client);
    expect(await own()).toBe('pg_notify');
    expect(await column(`SELECT proname FROM pg_proc WHERE proname ~ '_here$|^(setval|pg_notify)_'`)).toEqual([]);
    await client.query(`SELECT pg_notify('a', 'b')`);
  });

  it('runs the full check only for the transaction that used a sequence', async () => {
    await announced('CREATE TABLE counted (id serial PRIMARY KEY)');
    await announced('CREATE TABLE plain (id int PRIMARY KEY)');
    // Each call uses a new connection, because PostgreSQL's statistics counters briefly include earlier transactions.
    const written = async (sql: string): Promise<(string | null)[]> => {
      const fresh = await server.connect({ database: `d${count}` });
      await fresh.query(`BEGIN; ${sql}`);
      const { rows } = await fresh.query<{ level: string | null }>(
        `SELECT multimaster.written('x', true) AS level FROM generate_series(1, 2)`,
      );
      await fresh.end();
      return rows.map(({ level }) => level);
    };
    expect(await written('INSERT INTO plain VALUES (1)')).toEqual(['on', 'on']);
    expect(await written('INSERT INTO counted DEFAULT VALUES')).toEqual([null, null]);
  });

  it.each(['LATIN1', 'EUC_JP', 'SQL_ASCII'])('is installed in a database in %s', async (encoding) => {
    const database = `in_${encoding.toLowerCase()}`;
    await client.query(
      `CREATE DATABASE ${database} ENCODING '${encoding}' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0`,
    );
    const inside = await server.connect({ database });
    await installCatalog(inside, { nodeId: NODE, stride: STRIDE });
    await inside.end();
  });

  it('is not installed where a rule fires on replay', async () => {
    await announced('CREATE TABLE t (id int PRIMARY KEY DEFERRABLE)');
    await announced('CREATE RULE audit AS ON INSERT TO t DO ALSO NOTHING');
    // Imitate a rule that predates the installation. The installed event triggers would prevent ENABLE ALWAYS RULE.
    await client.query(`UPDATE pg_rewrite SET ev_enabled = 'A' WHERE rulename = 'audit'`);
    const install = () => installCatalog(client, { nodeId: NODE, stride: STRIDE });
    const fix = 'SET session_replication_role = replica;  ALTER TABLE public.t ENABLE RULE audit;';
    await expect(install()).rejects.toThrow(new RegExp(`^rule audit of table public.t fires on replay.*: ${fix}$`));
    await client.query(fix);
    await install();
    // The trigger of the deferrable primary key must still fire on replay.
    const firing = `SELECT count(*)::int FROM pg_trigger WHERE tgenabled = 'A' AND tgconstraint <> 0`;
    expect(await column(firing)).toEqual([1]);
  });

  it('waits for no transaction in doubt when it is repeated', async () => {
    await announced('CREATE TABLE t (id serial PRIMARY KEY)');
    await client.query('BEGIN');
    await client.query('TRUNCATE t RESTART IDENTITY');
    await client.query(`SELECT set_config('multimaster.ddl', 'x', true)`);
    await client.query('CREATE TABLE u (id serial)');
    await client.query(`PREPARE TRANSACTION 'doubt${count}'`);
    await client.query(`SET lock_timeout = '1s'`);
    await installCatalog(client, { nodeId: NODE, stride: STRIDE });
    await client.query(`ROLLBACK PREPARED 'doubt${count}'`);
  });

  it.each([
    ['has moved a sequence', `SELECT multimaster.try_lock_sequence('t_id_seq')`],
    ['has renamed a schema', 'ALTER SCHEMA public RENAME TO renamed'],
    ['has renamed a type', 'ALTER TYPE mood RENAME TO renamed'],
    ['has read views', 'SELECT FROM multimaster.nodes, multimaster.subscriptions, pg_prepared_xacts LIMIT 0'],
    ['has analyzed all tables', 'ANALYZE'],
  ])('is upgraded beside a prepared transaction that %s', async (_, statement) => {
    await announced('CREATE TABLE t (id serial PRIMARY KEY)');
    await announced(`CREATE TYPE mood AS ENUM ('ok')`);
    await announced('ALTER TYPE mood OWNER TO app');
    await announced('ALTER SCHEMA public OWNER TO app');
    await client.query(`UPDATE multimaster.installation SET fingerprint = 'older'`);
    await client.query(`BEGIN; SET LOCAL multimaster.ddl = 'x'; ${statement}; PREPARE TRANSACTION 'doubt${count}'`);
    await installCatalog(client, { nodeId: NODE, stride: STRIDE });
    await client.query(`COMMIT PREPARED 'doubt${count}'`);
    expect(await column('SELECT fingerprint FROM multimaster.installation')).not.toEqual(['older']);
  });

  it("fires no event trigger of another version during an upgrade, and drops those that it doesn't know", async () => {
    const triggers = `SELECT concat(evtname, evtenabled) FROM pg_event_trigger ORDER BY 1`;
    const current = await column(triggers);
    await client.query(`BEGIN; SET LOCAL session_replication_role = replica; SET LOCAL multimaster.installing = on;
      CREATE FUNCTION multimaster.on_former() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$;
      CREATE EVENT TRIGGER multimaster_99_former ON ddl_command_start EXECUTE FUNCTION multimaster.on_former();
      ALTER EXTENSION plpgsql ADD EVENT TRIGGER multimaster_99_former;
      ALTER EVENT TRIGGER multimaster_99_former ENABLE ALWAYS;
      UPDATE multimaster.installation SET fingerprint = 'older'; COMMIT`);
    await installCatalog(client, { nodeId: NODE, stride: STRIDE });
    expect(await column(triggers)).toEqual(current);
  });

  it('replaces an outdated view and its comment during an upgrade', async () => {
    const read = `SELECT pg_get_viewdef(v) || obj_description(v) FROM to_regclass('multimaster.settings') v`;
    const current = await column(read);
    await client.query(`BEGIN; SET LOCAL session_replication_role = replica; SET LOCAL multimaster.installing = on;
      CREATE OR REPLACE VIEW multimaster.settings AS SELECT '' AS name, '' AS value, '' AS change;
      COMMENT ON VIEW multimaster.settings IS 'older';
      UPDATE multimaster.installation SET fingerprint = 'older'; COMMIT`);
    await installCatalog(client, { nodeId: NODE, stride: STRIDE });
    expect(await column(read)).toEqual(current);
  });

  it("keeps the proxy's login password valid, and warns of a new one", async () => {
    const warnings: string[] = [];
    client.on('notice', ({ message = '' }) => warnings.push(message));
    const refusalOf = (change: string) =>
      failure(client.query(`BEGIN; ALTER ROLE postgres ${change}; SELECT multimaster.unseen_change(NULL); ROLLBACK`));
    await client.query(`ALTER ROLE postgres PASSWORD 'old'`);
    await installCatalog(client, { nodeId: NODE, stride: STRIDE, hasPassword: true });
    expect(await refusalOf('PASSWORD NULL')).toBe('0A000');
    expect(await refusalOf(`VALID UNTIL '2001-01-01'`)).toBe('0A000');
    warnings.length = 0;
    for (const change of ['CONNECTION LIMIT 90', `PASSWORD 'new'`, `VALID UNTIL '2999-01-01'`])
      expect(await refusalOf(change)).toBeUndefined();
    expect(warnings).toEqual([expect.stringContaining('has changed'), expect.stringContaining('expires at 2999')]);
    await installCatalog(client, { nodeId: NODE, stride: STRIDE });
    expect(await refusalOf('PASSWORD NULL')).toBeUndefined();
  });

  it("takes the new node's identity on a server that was copied from another node", async () => {
    await replayOld('CREATE TABLE t (id serial PRIMARY KEY)');
    await client.query('INSERT INTO t VALUES (DEFAULT), (DEFAULT), (100)');
    await installCatalog(client, { nodeId: 5, stride: STRIDE });
    expect(await take('t_id_seq', 2)).toEqual([101, 117]);
    await expect(installCatalog(client, { nodeId: 5, stride: 32 })).rejects.toThrow('cannot change sequences.stride');
  });

  it('is inactive on a server that was restored from a dump', async () => {
    await client.query('UPDATE multimaster.installation SET system_identifier = 1');
    await client.query('CREATE TABLE t (id serial)');
    expect(await take('t_id_seq', 2)).toEqual([1, 2]);
    expect(await identity('t')).toBe('d');
  });
});
