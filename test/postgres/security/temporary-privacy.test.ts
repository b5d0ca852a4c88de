import type pg from 'pg';
import { beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { describe as lines, RawClient, send } from '../session/session-raw.ts';

const OTHER_SESSIONS = { code: '0A000', message: 'cannot access temporary tables of other sessions' };

describe.each(BOTH_VERSIONS)('the rows of a temporary table, on $name,', ({ postgresBin }) => {
  const c = useCluster({ postgresBin, nodes: 2, asSuperuser: true });
  let own: pg.Client;
  let schema: string;

  async function sessionOf(role: string): Promise<pg.Client> {
    const client = await c.connect(1);
    await client.query(`SET SESSION AUTHORIZATION ${role}`);
    return client;
  }

  const rowsOf = async (client: pg.Client, text: string): Promise<unknown[]> =>
    (await client.query<unknown[]>({ text, rowMode: 'array' })).rows.flat();

  beforeAll(async () => {
    const all = 'IN ROLE pg_read_all_data, pg_write_all_data';
    await c.run(`CREATE ROLE maker ${all}`, `CREATE ROLE reader ${all}`, `CREATE ROLE backup BYPASSRLS ${all}`);
  });
  beforeEach(async () => {
    own = await sessionOf('maker');
    await own.query(`CREATE TEMP TABLE made (v text PRIMARY KEY); INSERT INTO made VALUES ('secret')`);
    await own.query('CREATE TEMP TABLE filled AS TABLE made; CREATE TEMP VIEW seen AS TABLE made');
    await own.query('CREATE TEMP TABLE alike (LIKE made INCLUDING ALL)');
    schema = String((await rowsOf(own, 'SELECT pg_my_temp_schema()::regnamespace::text'))[0]);
  });

  it.each(['reader', 'backup', 'maker', 'DEFAULT'])('are refused to another session of %s', async (role) => {
    const other = await sessionOf(role);
    for (const sql of [
      ...['made', 'filled', 'seen', 'alike'].map((name) => `TABLE ${schema}.${name}`),
      `SELECT query_to_xml('TABLE ${schema}.made', true, true, '')`,
      `INSERT INTO ${schema}.made VALUES ('other')`,
      `UPDATE ${schema}.made SET v = 'other'`,
      `DELETE FROM ${schema}.made`,
      `COPY ${schema}.made TO STDOUT`,
      `SET LOCAL search_path = ${schema.toUpperCase()}; COPY made TO STDOUT`,
      ...(role === 'maker' || role === 'DEFAULT' ? [`TRUNCATE ${schema}.made`] : []),
    ])
      await expect(other.query(sql), sql).rejects.toMatchObject(OTHER_SESSIONS);
    expect(await rowsOf(own, 'TABLE made')).toEqual(['secret']);
  });

  it('are refused to COPY in the extended protocol, which copies those of its own session', async () => {
    const { port, user = '', database = '' } = c.client(1);
    const raw = await RawClient.connect(port, { user, database });
    const answer = async (...messages: Buffer[]): Promise<string> => {
      raw.send(...messages);
      return lines(await raw.ready()).join();
    };
    await answer(send.query('CREATE TEMP TABLE mine AS SELECT 1'));
    expect(await answer(send.run(`COPY ${schema}.made TO STDOUT`), send.sync())).toContain('0A000');
    expect(await answer(send.run('COPY mine TO STDOUT'), send.sync())).toContain('COPY 1');
    raw.destroy();
  });

  it.each(['maker', 'DEFAULT'])('are safe from the schema statements of another session of %s', async (role) => {
    await own.query('CREATE TEMP SEQUENCE counter');
    const other = await sessionOf(role);
    for (const sql of [
      `ALTER TABLE ${schema}.made ADD n int`,
      `ALTER TABLE "${schema}" . made ALTER v TYPE int USING v::int`,
      `ALTER TABLE ${schema}.made ADD CHECK (v::int > 0)`,
      `ALTER TABLE U&"${schema.replace('p', '\\0070')}".made DISABLE TRIGGER USER`,
      `SET LOCAL search_path = ${schema}; ALTER TABLE made ADD CHECK (v::int > 0)`,
      `CREATE INDEX ON ${schema}.made ((v::int))`,
      `ALTER INDEX ${schema}.made_pkey SET (fillfactor = 50)`,
      `ALTER SEQUENCE ${schema}.counter RESTART 7`,
      `DROP TRIGGER multimaster_private ON ${schema}.made`,
      `CREATE TEMP TABLE child () INHERITS (${schema}.made)`,
    ]) {
      const refusal = sql.includes('INHERITS')
        ? { code: expect.stringMatching(/0A000|42809/) as string }
        : OTHER_SESSIONS;
      await expect(other.query(sql), sql).rejects.toMatchObject(refusal);
      await expect(other.query(`DO $$ BEGIN ${sql}; END $$`), `DO ${sql}`).rejects.toMatchObject(refusal);
    }
    await expect(other.query(`DROP TABLE ${schema}.made`)).rejects.toMatchObject(OTHER_SESSIONS);
    await own.query(`ALTER TABLE made ADD n serial; CREATE INDEX ON ${schema}.made (n)`);
    expect(await rowsOf(own, `SELECT *, nextval('counter')::int FROM made`)).toEqual(['secret', 1, 1]);
  });

  it('are not inherited by a permanent table of another session', async () => {
    await expect(c.on(1, `CREATE TABLE heir () INHERITS (${schema}.made)`)).rejects.toMatchObject(OTHER_SESSIONS);
  });

  it.each(['reader', 'maker', 'DEFAULT'])('and its sequences are refused by name to a session of %s', async (role) => {
    await own.query(`CREATE TEMP TABLE numbered (n serial); INSERT INTO numbered DEFAULT VALUES`);
    const sequence = `${schema}.numbered_n_seq`;
    const other = await sessionOf(role);
    for (const sql of [
      `SELECT nextval('${sequence}')`,
      `SELECT pg_catalog.nextval('"${schema}".numbered_n_seq'::regclass)`,
      `SELECT setval('${sequence.toUpperCase()}', 50)`,
      `SELECT last_value FROM ${sequence}`,
      `TABLE "${schema}".numbered_n_seq`,
    ]) {
      await expect(other.query(sql), sql).rejects.toMatchObject(OTHER_SESSIONS);
      await expect(other.query({ name: sql.slice(0, 30), text: sql }), sql).rejects.toMatchObject(OTHER_SESSIONS);
    }
    expect(await rowsOf(other, `SELECT pg_sequence_last_value('${sequence}')`)).toEqual([null]);
    expect(await rowsOf(own, `SELECT nextval('${sequence}')`)).toEqual(['2']);
    expect(await rowsOf(own, `SELECT last_value, pg_sequence_last_value('${sequence}') FROM ${sequence}`)).toEqual([
      '2',
      '2',
    ]);
  });

  it.each(['reader', 'maker', 'DEFAULT'])('keep their keys if a session of %s calls setval()', async (role) => {
    await own.query('CREATE TEMP TABLE numbered (n serial PRIMARY KEY); INSERT INTO numbered DEFAULT VALUES');
    const oid = String((await rowsOf(own, `SELECT 'numbered_n_seq'::regclass::oid`))[0]);
    const direct = await c.direct(1);
    await direct.query(`SET SESSION AUTHORIZATION ${role}`);
    for (const other of [await sessionOf(role), direct])
      for (const sql of [
        `SELECT setval(${oid}, 1, false)`,
        `SELECT setval(oid, 50) FROM pg_class WHERE oid = ${oid}`,
        `DO $$ BEGIN PERFORM setval('${schema}.numbered_n_seq', 1, false); END $$`,
        `SET LOCAL search_path = ${schema}; SELECT setval('numbered_n_seq', 1, false)`,
      ])
        await expect(other.query(sql), sql).rejects.toMatchObject(OTHER_SESSIONS);
    expect(await rowsOf(own, 'INSERT INTO numbered DEFAULT VALUES RETURNING n')).toEqual([2]);
    expect(await rowsOf(own, `SELECT setval(${oid}, 7)`)).toEqual(['7']);
  });

  it('are in the statistics views only of their own session', async () => {
    await own.query(`CREATE TEMP TABLE sampled AS SELECT 'secret' AS a, 1 AS b FROM generate_series(1, 9)`);
    await own.query('CREATE STATISTICS pg_temp.pairs ON a, b, upper(a) FROM sampled');
    await c.on(1, 'ANALYZE');
    for (const view of ['pg_stats', 'pg_stats_ext', 'pg_stats_ext_exprs']) {
      const sql = `SELECT count(*)::int FROM ${view} s WHERE s::text ~* 'secret' AND tablename = 'sampled'`;
      expect(await rowsOf(own, sql), view).toEqual([1]);
      for (const other of [await sessionOf('maker'), await sessionOf('reader'), await c.direct(1)])
        expect(await rowsOf(other, sql), view).toEqual([0]);
    }
  });

  it("are not reached by make_private() in another session, nor are a permanent table's", async () => {
    await c.run(
      `CREATE FUNCTION noisy(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
         BEGIN RAISE NOTICE 'called by %', current_user; RETURN n; END $$`,
      'CREATE TABLE kept (n int CHECK (noisy(n) > noisy(0)))',
      'CREATE INDEX ON kept ((n + noisy(1)))',
      'ALTER TABLE kept OWNER TO maker',
    );
    const state = `SELECT c.reloptions, (SELECT count(*) FROM pg_trigger WHERE tgrelid = c.oid) AS triggers,
      (SELECT count(*) FROM pg_statistic_ext WHERE stxrelid = c.oid) AS statistics
      FROM pg_class c WHERE c.oid IN ('kept'::regclass, '${schema}.made'::regclass) ORDER BY c.oid`;
    const before = await rowsOf(own, state);
    const other = await sessionOf('maker');
    const notices: unknown[] = [];
    other.on('notice', ({ message }) => notices.push(message));
    // The caller has no temporary schema, then has one, and then has renamed it.
    for (const first of ['', 'CREATE TEMP TABLE made ();', 'BEGIN; SELECT multimaster.enter_temporary_schema();']) {
      for (const table of ['kept', `${schema}.made`, 'pg_class']) {
        await expect(other.query(`${first} SELECT multimaster.make_private('${table}')`)).rejects.toMatchObject({
          code: '42501',
          message: expect.stringContaining('is not a temporary table of this session') as string,
        });
        if (first.startsWith('BEGIN')) await other.query('ROLLBACK');
      }
    }
    expect(notices).toEqual([]);
    expect(await rowsOf(own, state)).toEqual(before);
  });

  it("do not stop another session's maintenance of the whole database", async () => {
    for (const sql of ['ANALYZE', 'VACUUM FULL']) await c.on(1, sql);
    expect(await rowsOf(own, 'TABLE made')).toEqual(['secret']);
  });

  it('are open to their own session, under any role that has the privileges', async () => {
    await own.query(`SET SESSION AUTHORIZATION DEFAULT; CREATE TEMP TABLE child (v text REFERENCES made)`);
    await own.query('SET ROLE reader; SET row_security = off');
    await own.query(`INSERT INTO child VALUES ('secret')`);
    await expect(own.query(`INSERT INTO child VALUES ('none')`)).rejects.toMatchObject({ code: '23503' });
    expect((await own.query(`COPY ${schema}.child TO STDOUT`)).rowCount).toBe(1);
    await own.query('RESET ROLE');
    expect((await own.query(`COPY made FROM PROGRAM 'echo copied'`)).rowCount).toBe(1);
    await own.query('ANALYZE made; TRUNCATE made CASCADE');
    expect(await rowsOf(own, 'TABLE child')).toEqual([]);
  });

  it.each(['on', 'off'])('do not make a table private that is LIKE theirs, with track_counts %s', async (counts) => {
    const table = `lasting_${counts}`;
    await own.query(`SET SESSION AUTHORIZATION DEFAULT; SET track_counts = ${counts}`);
    await own.query(`CREATE TABLE ${table} (LIKE made INCLUDING ALL)`);
    await own.query(`INSERT INTO ${table} TABLE made`);
    expect(await c.rows(`SELECT stxname FROM pg_statistic_ext WHERE stxrelid = '${table}'::regclass`)).toEqual([]);
    expect(await rowsOf(await sessionOf('reader'), `TABLE ${table}`)).toEqual(['secret']);
    await c.expectSame();
  });
});
