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

  it('do not make a permanent table private that is LIKE theirs', async () => {
    await own.query('SET SESSION AUTHORIZATION DEFAULT');
    await own.query('CREATE TABLE lasting (LIKE made INCLUDING ALL)');
    expect(await c.rows(`SELECT stxname FROM pg_statistic_ext WHERE stxrelid = 'lasting'::regclass`)).toEqual([]);
    await c.expectSame();
  });
});
