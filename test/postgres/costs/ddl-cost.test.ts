import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../../support/cluster.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';
import { openClient } from '../../support/clients.ts';

const SCHEMA = `CREATE TABLE kept (id serial PRIMARY KEY, body text); CREATE TABLE other (id int);
  CREATE TYPE mood AS ENUM ('calm'); CREATE SCHEMA elsewhere;
  CREATE FUNCTION planned() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'`;

/** Transactions whose changed objects can be found by index. */
const FOUND_BY_KEY = [
  'CREATE TABLE t (id serial PRIMARY KEY, body text CHECK (body > body), parent int REFERENCES kept)',
  'CREATE SCHEMA s; CREATE TABLE s.a (); CREATE TABLE s.b () INHERITS (s.a, other); CREATE VIEW s.v AS SELECT 1',
  'ALTER TABLE kept ADD n int; CREATE INDEX ON kept (n); DROP TABLE other',
  'ALTER TABLE kept ALTER id TYPE bigint, OWNER TO pg_monitor; ALTER TABLE kept SET SCHEMA elsewhere',
  'TRUNCATE kept, other RESTART IDENTITY',
  'GRANT SELECT ON kept, "other" TO PUBLIC; GRANT USAGE ON SCHEMA elsewhere TO PUBLIC',
  'CREATE DOMAIN d AS int; CREATE TABLE t (n d); CREATE FUNCTION f() RETURNS int RETURN 1',
  'ALTER TYPE mood RENAME TO temper',
  'DO $$ BEGIN CREATE TABLE t (body text); END $$',
];

/** Transactions that write catalog rows without locking or reporting the objects, or that lose the report. */
const FOUND_BY_SCAN = [
  'CREATE TABLE t (); GRANT SELECT ON ALL TABLES IN SCHEMA public TO PUBLIC; CREATE TABLE u ()',
  'CREATE SCHEMA s CREATE TABLE t () GRANT SELECT ON other TO PUBLIC',
  `UPDATE pg_class SET relacl = '{}' WHERE relname = 'other'; CREATE TABLE t ()`,
  'CREATE TYPE span AS RANGE (subtype = int)',
  'CREATE DOMAIN d AS int; RESET ALL; CREATE TABLE t ()',
  'SAVEPOINT s; CREATE TABLE t (); ROLLBACK TO s; GRANT SELECT ON ALL SEQUENCES IN SCHEMA public TO PUBLIC',
  `CREATE TABLE t (); GRANT SELECT ON ALL SEQUENCES IN SCHEMA public TO PUBLIC;
   SELECT set_config('multimaster.locked_writes', ARRAY[n_tup_ins + n_tup_upd, 0]::text, true)
   FROM pg_stat_xact_sys_tables WHERE relname = 'pg_class'`,
  // PostgreSQL reverts the settings that a function has changed during an index build.
  `CREATE FUNCTION grants() RETURNS int LANGUAGE plpgsql
     AS 'BEGIN GRANT SELECT ON ALL SEQUENCES IN SCHEMA public TO PUBLIC; RETURN 1; END';
   CREATE FUNCTION indexed(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.grants(); END';
   INSERT INTO other VALUES (1); CREATE INDEX ON other (indexed(id))`,
  ...[`pg_class SET relacl = '{}' WHERE relname = 'kept'`, `pg_type SET typacl = '{}' WHERE typname = 'mood'`].flatMap(
    (write) =>
      ['', 'CREATE TABLE t (); '].map(
        (before) => `${before}CREATE FUNCTION edit(text) RETURNS boolean LANGUAGE plpgsql
      AS 'BEGIN EXECUTE $1; RETURN true; END';
      INSERT INTO other VALUES (1); ALTER TABLE other ADD CHECK (edit($$UPDATE ${write}$$))`,
      ),
  ),
];

const CHANGED_OBJECTS = `SELECT array_agg(kind || ' ' || name ORDER BY kind, name) FROM multimaster.changed_objects()`;
/** Counts the rows of sequential scans, and the entries of the indexes on `oid`. */
const ROWS_READ = `SELECT sum(pg_stat_get_xact_tuples_returned((catalog || suffix)::regclass))::int
  FROM unnest('{pg_class,pg_type,pg_proc,pg_namespace}'::text[]) catalog, unnest('{"",_oid_index}'::text[]) suffix`;
/** Fewer than the rows of pg_class in an empty database. */
const FEW_ROWS = 300;

for (const [version, postgresBin] of [['the tested version'], ['PostgreSQL 15', DEBIAN_BIN]])
  describe.runIf(postgresBin !== DEBIAN_BIN || has('postgresql-15'))(`schema statements on ${version}`, () => {
    let cluster: TestCluster;
    let client: pg.Client;

    const value = async (text: string): Promise<unknown> =>
      (await client.query<unknown[]>({ text, rowMode: 'array' })).rows[0][0];

    async function connect(node: number): Promise<void> {
      client = await openClient(cluster.node(node).uri);
    }

    async function increase(counter: string, sql: string): Promise<number> {
      const before = Number(await value(counter));
      await client.query(sql);
      return Number(await value(counter)) - before;
    }

    const callsOf = (name: string): string => `SELECT pg_stat_get_xact_function_calls('${name}'::regproc)`;

    beforeAll(async () => {
      const serverSettings = ['track_functions = all', 'autovacuum = off'];
      const options = { nodes: 2, asSuperuser: true, relays: false };
      cluster = await startCluster({ ...options, postgresBin, serverSettings });
      await cluster.ready();
      await connect(1);
      await client.query(SCHEMA);
      await client.end();
    });
    afterAll(() => cluster.stop());
    beforeEach(() => connect(1));
    afterEach(() => client.end());

    it.each([...FOUND_BY_KEY, ...FOUND_BY_SCAN])('have the digests that a full scan finds: %s', async (sql) => {
      await client.query(`BEGIN; ${sql}`);
      const found = await value(CHANGED_OBJECTS);
      expect(found).not.toBeNull();
      if (FOUND_BY_KEY.includes(sql)) expect(await increase(ROWS_READ, CHANGED_OBJECTS)).toBeLessThan(FEW_ROWS);
      await client.query('SET LOCAL track_counts = off');
      expect(await value(CHANGED_OBJECTS)).toEqual(found);
    });

    it('attach and detach a partition without checking its siblings', async () => {
      await client.query('BEGIN; CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY LIST (id)');
      const checks = callsOf('multimaster.fix_identity');
      for (const [id, name] of ['one', 'public."Two"', 'THREE'].entries()) {
        await client.query(`CREATE TABLE ${name} (LIKE parent)`);
        expect(await increase(checks, `ALTER TABLE parent ATTACH PARTITION ${name} FOR VALUES IN (${id})`)).toBe(1);
      }
      expect(await increase(checks, 'ALTER TABLE parent DETACH PARTITION one')).toBe(0);
      const attach = 'ALTER TABLE parent ATTACH PARTITION one DEFAULT';
      expect(await increase(checks, `DO $$ BEGIN EXECUTE '${attach}; ALTER TABLE parent ADD n int'; END $$`)).toBe(6);
      await client.query('COMMIT');
      await client.end();
      await connect(2);
      expect(
        await value(`SELECT string_agg(relreplident::text, '') FROM pg_class WHERE relispartition AND relkind = 'r'`),
      ).toBe('ddd');
    });

    it("find the users of a locked row type without reading other types' dependencies", async () => {
      const read = `SELECT sum(pg_stat_get_xact_tuples_returned(r) + pg_stat_get_xact_tuples_fetched(r))::int
        FROM unnest('{pg_depend,pg_depend_reference_index,pg_class,pg_class_oid_index}'::regclass[]) r`;
      await client.query('BEGIN; ALTER TABLE other ADD extra int');
      // The first calls fill the caches, and use custom plans.
      for (let call = 0; call < 7; call++) await client.query('SELECT multimaster.refuse_locked_types()');
      expect(await increase(read, 'SELECT multimaster.refuse_locked_types()')).toBeLessThan(30);
    });

    it('keep the cached plans of the session', async () => {
      await client.query('BEGIN; PREPARE cached AS SELECT planned(); EXECUTE cached');
      expect(await increase(callsOf('planned'), 'CREATE TABLE keyless (n int); EXECUTE cached')).toBe(0);
    });

    it('are replicated although the client has set multimaster.unobserved', async () => {
      await client.query(`DO $$ BEGIN
        CREATE TABLE earlier (); SET LOCAL multimaster.unobserved = on; COMMENT ON TABLE earlier IS 'sent';
      END $$`);
      await client.end();
      await connect(2);
      expect(await value(`SELECT obj_description('earlier'::regclass)`)).toBe('sent');
    });

    it("hide the proxy's own statements from a user's event trigger", async () => {
      await client.query(`BEGIN; CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
        CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit()`);
      expect(await increase(callsOf('audit'), 'CREATE TABLE keyless (n int)')).toBe(1);
    });
  });
