import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { createCatalog } from '../../../src/catalog/install.ts';
import {
  GENERATED_TRIGGER,
  IDENTITY_VALUES,
  LOCKED_ROWS_CURSOR,
  ROLE_CHANGED,
  SCHEMA_NAMES,
} from '../../../src/catalog/sql/constants.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';

describe.each(BOTH_VERSIONS)('the functions for identity columns and locked rows, on $name', ({ postgresBin }) => {
  let server: TestPostgres;
  let client: pg.Client;
  let other: pg.Client;

  beforeAll(async () => {
    server = await startPostgres({ bin: postgresBin });
    [client, other] = await Promise.all([server.connect(), server.connect()]);
    await client.query(`CREATE ROLE app; CREATE ROLE stranger; GRANT CREATE ON SCHEMA public TO app; SET ROLE app;
      CREATE TABLE parent (id int PRIMARY KEY, version int GENERATED ALWAYS AS IDENTITY, n int) PARTITION BY LIST (id);
      CREATE TABLE t PARTITION OF parent DEFAULT; INSERT INTO parent (id, n) VALUES (1, 0), (2, 0);
      CREATE FUNCTION touch() RETURNS bool LANGUAGE sql SECURITY DEFINER AS 'UPDATE public.t SET n = n; SELECT true';
      CREATE FUNCTION touch_next() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN UPDATE t SET n = n WHERE id = new.id + 1; RETURN new; END';
      RESET ROLE`);
    await createCatalog(client);
  });
  beforeEach(async () => {
    await Promise.all([client, other].map((one) => one.query('BEGIN')));
  });
  afterEach(() => Promise.all([client, other].map((one) => one.query('ROLLBACK'))));
  afterAll(async () => {
    await Promise.all([client.end(), other.end()]);
    await server.stop();
  });

  const values = async (text: string): Promise<unknown[]> =>
    (await client.query<unknown[]>({ text, rowMode: 'array' })).rows.flat();
  const OPEN = `SELECT multimaster.open_identity('parent')`;
  const READ = `SELECT multimaster.open_locked_rows('t', '{id}', '{"(0,1)"}')`;

  it.each([
    'on_identity',
    'open_identity',
    'close_identity',
    'close_identity_of',
    'invalidate_table',
    'locked_table',
    'is_locked_table',
    'open_locked_rows',
    'open_locked_rows_by_alias',
  ])('do not let an ordinary role call %s', async (name) => {
    const mayCall = `SELECT has_function_privilege('app', 'multimaster.${name}'::regproc, 'EXECUTE')`;
    expect(await values(mayCall)).toEqual([false]);
  });

  it('leave a table with only their own trigger to the proxy', async () => {
    await client.query(OPEN);
    expect(await values(`SELECT multimaster.role_for('t')`)).toEqual([null]);
  });

  it.each([
    ['multimaster_identity 1', 'EXECUTE FUNCTION touch_next()'],
    ['recheck', 'WHEN (touch()) EXECUTE FUNCTION unique_key_recheck()'],
  ])(`do not trust the owner's internal trigger "%s"`, async (name, action) => {
    await client.query(`SET LOCAL SESSION AUTHORIZATION app;
      CREATE TRIGGER mine AFTER UPDATE ON t FOR EACH ROW ${action}; ALTER TABLE t ENABLE ALWAYS TRIGGER mine;
      ALTER TRIGGER mine ON t RENAME TO ${GENERATED_TRIGGER};
      SELECT set_config('multimaster.shown_triggers', 't'::regclass::oid::text, true), multimaster.hide_own_triggers();
      ALTER TRIGGER ${GENERATED_TRIGGER} ON t RENAME TO "${name}"; RESET SESSION AUTHORIZATION`);
    expect(await values(`SELECT multimaster.role_for('t')`)).toEqual(['app']);
  });

  it("do not let another role set a column through the owner's SECURITY DEFINER function", async () => {
    const update = client.query(`${OPEN}; SELECT multimaster.run_as('stranger',
      ARRAY[$$SET LOCAL ${IDENTITY_VALUES} = '{"n": 9}'$$, 'SELECT public.touch()'], session_role => 'stranger')`);
    await expect(update).rejects.toMatchObject({ code: '42501', message: 'permission denied for table t' });
  });

  it('do not give the values to a row that a trigger updates', async () => {
    await client.query(`CREATE TRIGGER next AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION touch_next(); ${OPEN};
      SET LOCAL ${IDENTITY_VALUES} = '{"version": 9}'; UPDATE t SET n = 1 WHERE id = 1`);
    expect(await values('SELECT version FROM t ORDER BY id')).toEqual([9, 2]);
  });

  it('remove the trigger of a partition that was detached', async () => {
    await client.query(`${OPEN}; ALTER TABLE parent DETACH PARTITION t; SELECT multimaster.close_identity()`);
    expect(await values(`SELECT tgname FROM pg_trigger WHERE tgrelid = 't'::regclass`)).toEqual([]);
  });

  it('fail rather than leave the trigger of a dropped table', async () => {
    await client.query(`${OPEN}; DROP TABLE t`);
    await expect(client.query(`SELECT multimaster.close_identity()`)).rejects.toMatchObject({ code: ROLE_CHANGED });
  });

  it('keep schemas from being renamed while the proxy reads a table by name', async () => {
    await client.query(READ);
    await expect(other.query(`LOCK ${SCHEMA_NAMES} IN EXCLUSIVE MODE NOWAIT`)).rejects.toMatchObject({ code: '55P03' });
  });

  it('read locked rows while a schema is being renamed', async () => {
    await other.query(`LOCK ${SCHEMA_NAMES} IN EXCLUSIVE MODE`);
    await client.query(READ);
    expect((await values(`FETCH ALL FROM ${LOCKED_ROWS_CURSOR}`)).map(Number)).toEqual([1]);
  });
});
