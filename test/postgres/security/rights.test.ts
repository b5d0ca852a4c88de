import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { AS_CALLER, HARMLESS, PROXY_ONLY, READABLE, WEAKEN_CHECKS } from './open-objects.ts';

const OPTIONS = { nodeId: 1, stride: 16 };
const DENIED = { code: '42501' };
const ANNOUNCE = `SELECT set_config('multimaster.ddl', 'x', true)`;
const IN_SCHEMA = `'multimaster'::regnamespace`;

async function column(client: pg.Client, text: string): Promise<unknown[]> {
  const { rows } = await client.query<[unknown]>({ text, rowMode: 'array' });
  return rows.map(([value]) => value);
}

const namesOf = (...lists: readonly object[]): string[] => lists.flatMap((list) => Object.keys(list)).sort();

describe.each(BOTH_VERSIONS)('an ordinary role, on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let admin: pg.Client;
  /** A session as the proxy opens it. The database's default privileges grant everything to its role. */
  let app: pg.Client;
  /** A member of pg_read_all_data and pg_write_all_data. */
  let staff: pg.Client;

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    admin = await server.connect();
    await admin.query(`CREATE ROLE app LOGIN; CREATE ROLE staff LOGIN IN ROLE pg_read_all_data, pg_write_all_data;
      GRANT CREATE ON SCHEMA public TO app;
      CREATE TABLE dumped (id int PRIMARY KEY); INSERT INTO dumped VALUES (4711); ALTER TABLE dumped OWNER TO app`);
    for (const objects of ['TABLES', 'SEQUENCES', 'FUNCTIONS', 'SCHEMAS'])
      await admin.query(`ALTER DEFAULT PRIVILEGES GRANT ALL ON ${objects} TO app, PUBLIC`);
    await installCatalog(admin, OPTIONS);
    await admin.query(`BEGIN; ${ANNOUNCE}; ALTER DEFAULT PRIVILEGES REVOKE ALL ON SCHEMAS FROM app, PUBLIC; COMMIT`);
    app = await server.connect({ user: 'app' });
    staff = await server.connect({ user: 'staff' });
    await app.query(`SET multimaster.proxy = on`);
    await app.query('SELECT multimaster.open_temporary_schema()');
  });
  afterEach(() => app.query('ROLLBACK'));
  afterAll(async () => {
    await Promise.all([admin, app, staff].map((client) => client.end()));
    await server.stop();
  });

  describe('in schema multimaster', () => {
    const callable = async (isDefiner: boolean): Promise<unknown[]> =>
      await column(
        app,
        `SELECT substr(oid::regprocedure::text, length('multimaster.') + 1) COLLATE "C" FROM pg_proc
         WHERE pronamespace = ${IN_SCHEMA} AND prosecdef = ${isDefiner} AND has_function_privilege(oid, 'EXECUTE')
         ORDER BY 1`,
      );
    const relationsWith = (privileges: string): Promise<unknown[]> =>
      column(
        app,
        `SELECT relname FROM pg_class WHERE relnamespace = ${IN_SCHEMA} AND relkind NOT IN ('i', 'c')
           AND has_table_privilege(oid, '${privileges}') ORDER BY 1`,
      );

    it('can call only the functions that open-objects.ts gives a reason for', async () => {
      expect(await callable(false)).toEqual(namesOf(AS_CALLER));
      expect(await callable(true)).toEqual(namesOf(HARMLESS, PROXY_ONLY, WEAKEN_CHECKS));
    });

    it('can read only the views that open-objects.ts gives a reason for, and can change nothing', async () => {
      expect(await relationsWith('SELECT')).toEqual(namesOf(READABLE));
      expect(await relationsWith('INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')).toEqual([]);
      expect(await column(app, `SELECT has_schema_privilege('multimaster', 'CREATE')`)).toEqual([false]);
    });

    it('gets false from is_own_row() for a transaction ID that is invalid, past or in the future', async () => {
      const answers = `SELECT DISTINCT multimaster.is_own_row(writer, 'pg_authid'::regclass, '(0,1)')
        FROM unnest('{NULL, 0, 1, 2, 3, 2147483648, 4294967295}'::xid[]) writer`;
      expect(await column(app, answers)).toEqual([false]);
      await app.query('BEGIN; SELECT pg_current_xact_id()');
      expect(await column(app, answers)).toEqual([false]);
    });

    it('reads and writes no row as a member of pg_read_all_data and pg_write_all_data', async () => {
      const unprotected = `SELECT relname FROM pg_class
        WHERE relnamespace = ${IN_SCHEMA} AND relkind = 'r' AND NOT row_security_active(oid)`;
      expect(await column(staff, unprotected)).toEqual([]);
      expect(await column(staff, 'SELECT node_id FROM multimaster.installation')).toEqual([]);
      await expect(staff.query('DELETE FROM multimaster.installation')).rejects.toMatchObject(DENIED);
      const forged = staff.query(`INSERT INTO multimaster.replayed_statement VALUES ('SELECT')`);
      await expect(forged).rejects.toMatchObject(DENIED);
    });

    it('writes no row and does not find the secret if it has BYPASSRLS too', async () => {
      const locally = (sql: string) =>
        admin.query(`BEGIN; SET LOCAL session_replication_role = replica; ${sql}; COMMIT`);
      await locally('CREATE ROLE backup LOGIN BYPASSRLS IN ROLE pg_read_all_data, pg_write_all_data');
      const backup = await server.connect({ user: 'backup' });
      const [secret] = await column(admin, `SELECT left(pg_read_file('pgmm_secret'), 36)`);
      const tables = `SELECT oid::regclass FROM pg_class WHERE relnamespace = ${IN_SCHEMA} AND relkind = 'r'`;
      for (const table of (await column(backup, tables)) as string[]) {
        expect((await column(backup, `SELECT t::text FROM ${table} t`)).join()).not.toContain(secret);
        await expect(backup.query(`INSERT INTO ${table} DEFAULT VALUES`), table).rejects.toMatchObject(DENIED);
      }
      await backup.end();
      const inReplay = locally('SET LOCAL ROLE backup; DELETE FROM multimaster.job');
      await expect(inReplay).rejects.toMatchObject(DENIED);
      await admin.query('ROLLBACK');
    });

    it('gets no seal from an emptied secret, which the next start replaces', async () => {
      const [directory] = await column(admin, 'SHOW data_directory');
      await admin.query(`COPY (SELECT WHERE false) TO '${String(directory)}/pgmm_secret'`);
      await expect(admin.query(`SELECT multimaster.seal_of('')`)).rejects.toMatchObject({ code: 'XX001' });
      await installCatalog(admin, OPTIONS);
      expect(await column(admin, `SELECT length(multimaster.seal_of(''))`)).toEqual([64]);
    });

    it('is locked out by an upgrade, while a prepared transaction holds a lock on a table', async () => {
      await admin.query(`UPDATE pg_class SET relrowsecurity = false WHERE relnamespace = ${IN_SCHEMA};
        UPDATE pg_trigger SET tgenabled = 'D' WHERE tgname = 'multimaster_own';
        UPDATE multimaster.installation SET fingerprint = 'earlier'`);
      expect(await column(staff, 'SELECT node_id FROM multimaster.installation')).toHaveLength(1);
      await admin.query(
        `BEGIN; LOCK multimaster.statement IN ROW EXCLUSIVE MODE; TABLE multimaster.installation; PREPARE TRANSACTION 'in doubt'`,
      );
      await installCatalog(admin, OPTIONS);
      await admin.query(`ROLLBACK PREPARED 'in doubt'`);
      expect(await column(staff, 'SELECT node_id FROM multimaster.installation')).toEqual([]);
      await expect(staff.query('DELETE FROM multimaster.statement')).rejects.toMatchObject(DENIED);
    });

    it.skipIf(bin === undefined)('does not keep a member of pg_read_all_data from running pg_dump', async () => {
      const uri = new URL(server.uri());
      uri.username = 'staff';
      const { stdout } = await promisify(execFile)(join(bin!, 'pg_dump'), ['--dbname', uri.href]);
      expect(stdout).toContain('4711');
      expect(stdout).not.toContain('multimaster');
    });
  });

  describe('with settings of its own', () => {
    const set = (name: string, value: string): string => `set_config('multimaster.${name}', ${value}, true)`;
    const REFUSED = { code: '0A000' };

    /** Counts the session's inserts into one of the tables that carry data to the other nodes. */
    async function sent(table: string): Promise<number> {
      const count = `SELECT pg_stat_get_xact_tuples_inserted('multimaster.${table}'::regclass)`;
      return Number((await column(app, count))[0]);
    }

    /** Runs the statements in a transaction that stays open, and counts the schema statements that it sends. */
    async function sentBy(...statements: readonly string[]): Promise<number> {
      await app.query('BEGIN');
      const before = await sent('statement');
      for (const statement of statements) await app.query(statement);
      return (await sent('statement')) - before;
    }

    it('finds no function whose body depends on standard_conforming_strings', async () => {
      const { rows } = await admin.query<{ name: string; body: string }>(
        `SELECT proname AS name, prosrc AS body FROM pg_proc WHERE oid >= 16384
           AND (proconfig @> '{standard_conforming_strings=on}') IS NOT TRUE`,
      );
      expect(rows.map(({ name }) => name)).toContain('pg_notify');
      const affected = rows.filter(({ body }) => body.replaceAll(/(\$\w+\$).*?\1/g, '').includes('\\'));
      expect(affected.map(({ name }) => name)).toEqual([]);
    });

    it('cannot switch triggers off', async () => {
      await app.query(`BEGIN; SELECT multimaster.switch_triggers('origin')`);
      await app.query(`SELECT multimaster.switch_triggers('replica'), ${set('triggers_off', `'on'`)}`);
      await app.query(`SELECT multimaster.switch_triggers('replica')`);
      expect(await column(app, 'SHOW session_replication_role')).toEqual(['origin']);
    });

    it('cannot have the proxy read a table, which would run the functions of its indexes', async () => {
      // Create the index in another session, because a session evaluates witness(1) only when it first loads the index.
      const owner = await server.connect({ user: 'app' });
      await owner.query(`${ANNOUNCE}; CREATE TABLE indexed (a int);
        ${ANNOUNCE}; CREATE FUNCTION witness(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
          BEGIN IF current_user <> 'app' THEN RAISE 'runs as %', current_user; END IF; RETURN x; END $$;
        ${ANNOUNCE}; CREATE INDEX ON indexed ((a + witness(1)))`);
      await owner.end();
      await sentBy(`SELECT ${set('rewritten', `'indexed'::regclass::oid::text`)}`, ANNOUNCE);
      await expect(app.query('CREATE TABLE other ()')).resolves.toMatchObject({ command: 'CREATE' });
    });

    it.each([
      ['ddl', 'x', 'CREATE TABLE t ()'],
      ['ddl_stack', 'e', 'CREATE TABLE t ()'],
      ['of_temporary', 'on', 'GRANT SELECT ON dumped TO staff'],
    ])('cannot keep a statement in a function from the other nodes by multimaster.%s', async (name, value, sql) => {
      expect(await sentBy(`DO $$ BEGIN PERFORM ${set(name, `'${value}'`)}; ${sql}; END $$`)).toBe(1);
    });

    it.each([`''`, `'a'`, `'e'`])('cannot set the stack to %s in the middle of a statement', async (value) => {
      const create = `CREATE TABLE t AS SELECT ${set('ddl_stack', value)}`;
      await expect(sentBy(create)).rejects.toMatchObject(REFUSED);
      await app.query('ROLLBACK');
      await expect(sentBy(`DO $$ BEGIN ${create}; END $$`)).rejects.toMatchObject(REFUSED);
    });

    it('cannot use the sealed stack of an announced statement for a later one', async () => {
      const save = `CREATE TABLE saved AS
        SELECT current_setting('multimaster.ddl_stack') AS stack, current_setting('multimaster.ddl_stack_seal') AS seal`;
      const restore = `CREATE TABLE t AS
        SELECT ${set('ddl_stack', 'stack')} AS stack, ${set('ddl_stack_seal', 'seal')} AS seal FROM saved`;
      await expect(sentBy(ANNOUNCE, save, restore)).rejects.toMatchObject(REFUSED);
    });

    it('cannot keep a table from getting its replica identity by multimaster.quiet', async () => {
      await sentBy(`SELECT ${set('quiet', `'on'`)}`, ANNOUNCE, 'CREATE TABLE t (a int)');
      expect(await column(app, `SELECT relreplident FROM pg_class WHERE oid = 't'::regclass`)).toEqual(['f']);
    });

    it('gets no schema to create in from open_view_workshop()', async () => {
      await app.query('BEGIN');
      const [workshop] = await column(app, `SELECT multimaster.open_view_workshop('v', false)`);
      await app.query(`CREATE VIEW ${String(workshop)}.v AS SELECT 1`);
      await expect(app.query(`CREATE TABLE ${String(workshop)}.t ()`)).rejects.toMatchObject(DENIED);
    });

    it.each([
      ['multimaster.enter_temporary_schema()', `multimaster.written('gid', false)`],
      ['multimaster.enter_temporary_schema()', 'multimaster.unseen_change(NULL)'],
      [`multimaster.open_view_workshop('v', false)`, 'multimaster.unseen_change(NULL)'],
      [`multimaster.open_view_workshop('v', false)`, 'multimaster.leave_temporary_schema()'],
    ])('is refused after %s by %s', async (call, check) => {
      // Flush the statistics counters of earlier transactions, or written() would leave the check to unseen_change().
      await app.query('SELECT pg_stat_force_next_flush()');
      await app.query(`BEGIN; SELECT ${call}`);
      await expect(app.query(`SELECT ${check}`)).rejects.toMatchObject(DENIED);
    });
  });
});
