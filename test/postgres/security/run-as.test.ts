import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { installCatalog, uninstallCatalog } from '../../../src/catalog/install.ts';
import { ROLE_CHANGED } from '../../../src/catalog/sql/constants.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';

const DENIED = { code: '42501' };
const OPTIONS = { nodeId: 1, stride: 16 };

describe.each(BOTH_VERSIONS)("the proxy's connection, on $name", ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let proxy: pg.Client;

  const value = async (text: string, values: unknown[] = []): Promise<unknown> =>
    (await proxy.query<[unknown]>({ text, values, rowMode: 'array' })).rows[0][0];
  const asApp = (...statements: string[]): Promise<unknown> =>
    value(`SELECT counts::text FROM multimaster.run_as('app', $1, slot => 'test', session_role => 'app')`, [
      statements,
    ]);
  const roleTables = (): Promise<unknown> =>
    value(`SELECT count(*)::int FROM pg_class WHERE relkind = 't' AND relnamespace = 'multimaster'::regnamespace`);

  async function connect(): Promise<pg.Client> {
    const client = await server.connect();
    await client.query('SET session_replication_role = replica');
    return client;
  }

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    proxy = await connect();
    await proxy.query(`CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app; CREATE TABLE closed (a int)`);
    await installCatalog(proxy, OPTIONS);
    await proxy.query(`SET ROLE app; CREATE TABLE t (a int PRIMARY KEY);
      CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1; CREATE TYPE mood AS ENUM ('good');
      CREATE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
      CREATE DOMAIN positive AS int; RESET ROLE; CREATE DOMAIN trusted AS int CHECK (VALUE > 0)`);
  });
  afterAll(async () => {
    await proxy.end();
    await server.stop();
  });

  describe('runs statements as a role', () => {
    beforeEach(() => proxy.query('BEGIN'));
    afterEach(() => proxy.query('ROLLBACK'));

    it('and returns their numbers of rows, and an answer', async () => {
      expect(await asApp('INSERT INTO public.t VALUES (1), (2)', 'DELETE FROM public.t WHERE a = 3')).toBe('{2,0}');
      const who = `SELECT multimaster.ask_as('app', 'SELECT current_user || '' '' || session_user', $1)`;
      expect(await value(who, ['test'])).toBe('app app');
      expect(await value(who, [null])).toBe('app postgres');
      expect(await value(`SELECT current_user || ' ' || session_user`)).toBe('postgres postgres');
    });

    it.each([
      'SELECT FROM public.closed',
      'RESET ROLE',
      'RESET SESSION AUTHORIZATION',
      `SELECT set_config('session_authorization', 'postgres', true)`,
      'PREPARE s0 AS SELECT',
      'DEALLOCATE ALL',
      'CREATE TEMPORARY TABLE pg_class (a int)',
      `SELECT multimaster.run_as_enter('app', 0)`,
      `SELECT multimaster.run_as('postgres', '{SELECT}')`,
      `CREATE CONSTRAINT TRIGGER later AFTER INSERT ON public.t INITIALLY DEFERRED FOR EACH ROW
         EXECUTE FUNCTION public.fires(); ALTER TABLE public.t ENABLE ALWAYS TRIGGER later;
       SELECT set_config('multimaster.proxy', 'on', true); INSERT INTO public.t VALUES (1)`,
    ])('which is refused %s', (statement) => expect(asApp(statement)).rejects.toMatchObject(DENIED));

    it('which leaves no setting behind, and cannot read the seal', async () => {
      await asApp('SET search_path = public', `SET app.left_behind = 'yes'`);
      expect(await value(`SELECT current_setting('app.left_behind')`)).toBe('');
      expect(await value(`SELECT multimaster.ask_as('app', 'SHOW multimaster.run_as')`)).toBe('');
    });

    it("which cannot replace the results by a query for the proxy's role", async () => {
      const planted = asApp(`DECLARE "pgmm results" CURSOR FOR SELECT '{}'::bigint[], current_user::text`);
      await expect(planted).rejects.toMatchObject({ code: '42P03' });
    });

    it('which cannot detach the session from its origin', async () => {
      await proxy.query(`SELECT pg_replication_origin_create('replay'), pg_replication_origin_session_setup('replay')`);
      await asApp('SET multimaster.proxy = on', `SELECT multimaster.release_origin('3')`);
      expect(await value('SELECT pg_replication_origin_session_is_setup()')).toBe(true);
      await proxy.query('SELECT pg_replication_origin_session_reset()');
    });

    it('and rolls back the writes of a query', async () => {
      expect(await value(`SELECT multimaster.ask_as('app', 'INSERT INTO public.t VALUES (7) RETURNING a')`)).toBe('7');
      expect(await value('SELECT count(*)::int FROM t')).toBe(0);
      expect(await roleTables()).toBe(0);
    });
  });

  describe('uses its own role for a table', () => {
    beforeEach(() => proxy.query('BEGIN; SET LOCAL ROLE app'));
    afterEach(() => proxy.query('ROLLBACK'));

    async function roleAfter(sql: string): Promise<unknown> {
      await proxy.query(`${sql}; RESET ROLE`);
      return await value(`SELECT multimaster.role_for('x', '{a}')`);
    }

    it.each([
      `CREATE TABLE x (a int PRIMARY KEY DEFAULT f(1) CHECK (a > 0), b text GENERATED ALWAYS AS (a::text) STORED)`,
      `CREATE TABLE x (a text UNIQUE DEFERRABLE); CREATE INDEX ON x (lower(a)) WHERE a IN ('b', 'c')`,
      `CREATE TABLE x (a mood CHECK (a <> 'good'), b trusted, c int REFERENCES t)`,
      `CREATE TABLE x (a int); CREATE TRIGGER t AFTER INSERT ON x EXECUTE FUNCTION fires()`,
      `RESET ROLE; CREATE TABLE x (a positive)`,
    ])('after %s', async (sql) => expect(await roleAfter(sql)).toBeNull());

    it.each([
      'CREATE TABLE x (a int CHECK (f(a) > 0))',
      `CREATE TABLE x (a text CHECK (query_to_xml(a, true, true, '') IS NOT NULL))`,
      `CREATE TABLE x (a text CHECK (a::positive[] IS NOT NULL))`,
      'CREATE TABLE x (a int, b int DEFAULT f(1))',
      'CREATE TABLE x (a int, b int GENERATED ALWAYS AS (f(a)) STORED)',
      'CREATE TABLE x (a positive)',
      'CREATE TABLE x (a mood[])',
      'CREATE TABLE x (a t)',
      'CREATE TABLE x (a int); CREATE INDEX ON x (f(a))',
      'CREATE TABLE x (a int); CREATE INDEX ON x (a) WHERE f(a) > 0',
      'CREATE TABLE x (a int); CREATE STATISTICS s ON (f(a)) FROM x',
      'CREATE TABLE p (a int) PARTITION BY LIST (f(a)); CREATE TABLE x PARTITION OF p DEFAULT',
      'CREATE TABLE x (a int); CREATE TRIGGER t AFTER INSERT ON x EXECUTE FUNCTION fires(); ALTER TABLE x ENABLE ALWAYS TRIGGER t',
      'CREATE VIEW x AS SELECT 1 AS a',
    ])('but not after %s', async (sql) => expect(await roleAfter(sql)).toBe('app'));

    it.each(['CREATE INDEX ON t (f(a))', 'CREATE STATISTICS s ON (f(a)) FROM t'])(
      'and keeps out other transactions while %s commits',
      async (sql) => {
        await proxy.query(sql);
        const other = await connect();
        const locking = other.query('BEGIN; LOCK TABLE t IN ROW SHARE MODE NOWAIT').finally(() => other.end());
        await expect(locking).rejects.toMatchObject({ code: '55P03' });
      },
    );

    it('until the table changes', async () => {
      await proxy.query(`RESET ROLE; PREPARE checked AS SELECT multimaster.check_role('t', NULL, NULL)`);
      await proxy.query('EXECUTE checked; ALTER TABLE t ADD CHECK (f(a) > 0)');
      await expect(proxy.query('EXECUTE checked')).rejects.toMatchObject({ code: ROLE_CHANGED });
    });
  });

  describe('keeps a role table', () => {
    it('for the next call, also after a crash', async () => {
      await asApp('SELECT');
      await asApp('SELECT');
      expect(await roleTables()).toBe(1);
      await proxy.end();
      await server.kill();
      await server.start();
      proxy = await connect();
      expect(await asApp('SELECT')).toBe('{1}');
      expect(await roleTables()).toBe(1);
    });

    it('that does not prevent DROP ROLE or a dump, and is dropped when the role is gone', async () => {
      await proxy.query(`CREATE ROLE gone; SELECT multimaster.run_as('gone', '{}', slot => 'test'); DROP ROLE gone`);
      expect(await roleTables()).toBe(2);
      // The embedded server has no pg_dump.
      if (bin !== undefined) {
        const { stdout } = await promisify(execFile)(join(bin, 'pg_dump'), ['--dbname', server.uri()]);
        expect(stdout).not.toContain('run_as');
      }
      await proxy.query(`CREATE ROLE next; SELECT multimaster.run_as('next', '{}', slot => 'test')`);
      expect(await roleTables()).toBe(2);
    });

    it('for each connection that uses a slot at the same time', async () => {
      const other = await connect();
      await proxy.query(`SET lock_timeout = '5s'; SELECT pg_advisory_lock(1)`);
      const waiting = other.query(`SELECT multimaster.ask_as('app', 'SELECT pg_advisory_xact_lock(1)', 'test')`);
      await expect.poll(() => value('SELECT count(*)::int FROM pg_locks WHERE NOT granted')).toBe(1);
      expect([await asApp('SELECT'), await asApp('SELECT')]).toEqual(['{1}', '{1}']);
      await proxy.query('RESET lock_timeout; SELECT pg_advisory_unlock(1)');
      await waiting;
      await other.end();
      expect(await roleTables()).toBe(3);
    });

    it('through an upgrade, until the node leaves', async () => {
      await proxy.query(`UPDATE multimaster.installation SET fingerprint = 'older'`);
      await installCatalog(proxy, OPTIONS);
      expect(await asApp('SELECT')).toBe('{1}');
      await uninstallCatalog(proxy);
      expect(await value(`SELECT count(*)::int FROM pg_class WHERE relname ~ '^role test'`)).toBe(0);
    });
  });

  it('refuses to start on a server that does not restrict the role', async () => {
    await installCatalog(proxy, OPTIONS);
    await proxy.query(`CREATE OR REPLACE FUNCTION multimaster.run_as_enter(role name, index oid) RETURNS boolean
      LANGUAGE sql AS $$ SET LOCAL ROLE pg_monitor; SELECT multimaster.run_as_inside(); RESET ROLE; SELECT true $$`);
    await expect(installCatalog(proxy, OPTIONS)).rejects.toThrow('does not restrict functions');
  });
});
