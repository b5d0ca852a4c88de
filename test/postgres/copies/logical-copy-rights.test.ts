import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { copyName } from '../../../src/features/reclone/logical-copy/names.ts';
import { loadCopy } from '../../support/logical-copy.ts';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { has } from '../../support/programs.ts';
import { waitFor } from '../../support/wait-for.ts';

/**
 * In the staging database, the build of index `a` lifts the connection limit, and that of `b` waits for an advisory
 * lock. The owner can use schema public only through pg_database_owner.
 */
const INDEXES = `
REVOKE ALL ON SCHEMA public FROM PUBLIC;
SET ROLE owner;
CREATE FUNCTION run(statement text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE statement; END';
CREATE FUNCTION in_copy(i int, statement text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
  IF current_database() ~ 'copy' THEN PERFORM public.run(format(statement, current_database())); END IF;
  RETURN i; END $$;
CREATE TABLE t AS SELECT 1 AS i;
CREATE INDEX a ON t (in_copy(i, 'ALTER DATABASE %I CONNECTION LIMIT 5'));
ALTER TABLE t CLUSTER ON a;
CREATE INDEX b ON t (in_copy(i, 'SELECT pg_advisory_xact_lock(1)'))`;

describe.skipIf(installedBin === undefined)('rights in a logical copy', () => {
  let postgres: TestPostgres;
  let admin: pg.Client;

  beforeAll(async () => {
    postgres = await startPostgres({ bin: installedBin });
    admin = await postgres.connect();
    await admin.query('CREATE ROLE owner LOGIN; CREATE ROLE "an ""agent"; CREATE ROLE reader');
  });
  afterAll(() => postgres.stop());

  /** Creates a database with `contents`, and loads its copy up to the last row. */
  async function load(name: string, contents: string, options = '') {
    await admin.query(`CREATE DATABASE ${name} OWNER owner ${options}`);
    const source = await postgres.connect({ database: name });
    await source.query(`${contents}; RESET ROLE`);
    await installCatalog(source, { nodeId: 1, stride: 16 });
    const loader = await loadCopy(postgres, postgres, name);
    const copied = await postgres.connect({ database: copyName(name) });
    const expectSame = async (sql: string): Promise<void> =>
      expect((await copied.query(sql)).rows).toEqual((await source.query(sql)).rows);
    return { loader, copied, expectSame };
  }

  it("keeps the database's owner out during index builds, whose functions have its privileges", async () => {
    const { loader, copied, expectSame } = await load('indexed', INDEXES, 'IS_TEMPLATE true');
    const options = `SELECT datdba::regrole::text, datconnlimit, datistemplate FROM pg_database
      WHERE datname = current_database()`;
    await copied.query('SELECT pg_advisory_lock(1)');
    const finished = loader.finish();
    const waiting = `SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted`;
    await waitFor('the second build', async () => (await admin.query(waiting)).rowCount === 1);
    const { rows } = await copied.query(options);
    await copied.query('SELECT pg_advisory_unlock(1)');
    await finished;
    expect(rows).toEqual([{ datdba: 'postgres', datconnlimit: 0, datistemplate: false }]);
    await expectSame(options);
    await expectSame('SELECT indexrelid::regclass::text FROM pg_index WHERE indisclustered');
  });

  it.each([
    ['LARGE OBJECT 4000000000', 'objects', 'SELECT lomacl::text FROM pg_largeobject_metadata'],
    ['TABLE t', 'tables', `SELECT relacl::text FROM pg_class WHERE relname = 't'`],
  ])('keeps the grantors of %s', async (object, name, acl) => {
    const { loader, expectSame } = await load(
      name,
      `SET ROLE owner; CREATE TABLE t (); SELECT lo_create(4000000000);
       GRANT SELECT ON ${object} TO "an ""agent" WITH GRANT OPTION;
       SET ROLE "an ""agent"; GRANT SELECT ON ${object} TO reader`,
    );
    await loader.finish();
    await expectSame(acl);
  });

  it('keeps the owners of extensions and their objects', async () => {
    const { loader, copied, expectSame } = await load(
      'extended',
      `SET ROLE owner; CREATE EXTENSION hstore; RESET ROLE;
       ALTER FUNCTION akeys OWNER TO "an ""agent"; ALTER TYPE hstore OWNER TO reader;
       ALTER OPERATOR CLASS gin_hstore_ops USING gin OWNER TO reader; CREATE EXTENSION dblink;
       ALTER TYPE dblink_pkey_results OWNER TO reader`,
    );
    await loader.finish();
    await expectSame('SELECT extname, extowner::regrole::text FROM pg_extension ORDER BY 1');
    await expectSame(`SELECT pg_describe_object(classid, objid, 0), refobjid::regrole::text FROM pg_shdepend
      JOIN pg_database b ON b.oid = dbid WHERE datname = current_database() AND deptype = 'o' ORDER BY 1`);
    await copied.query('SET session_replication_role = replica; SET ROLE owner; DROP EXTENSION hstore');
  });

  it.runIf(has('postgresql-15-postgis-3'))(
    'copies postgis_topology, and keeps no search_path of its script',
    async () => {
      await admin.query('ALTER ROLE postgres SET search_path = "g is", public');
      const { loader, copied, expectSame } = await load(
        'mapped',
        `ALTER ROLE postgres RESET search_path; CREATE SCHEMA "g is" AUTHORIZATION owner;
       CREATE EXTENSION postgis_topology CASCADE; SELECT topology.CreateTopology('city', 4326);
       SELECT topology.TopoGeo_AddPolygon('city', ST_MakeEnvelope(0, 0, 1, 1, 4326));
       CREATE VIEW public.v AS SELECT cardinality(ARRAY[1]);
       SET ROLE owner; CREATE FUNCTION "g is".cardinality(int[]) RETURNS int RETURN -1`,
      );
      await loader.finish();
      await expectSame('TABLE public.v');
      await expectSame(`SELECT *, 'topology.topogeometry'::regtype::oid FROM topology.topology, city.edge`);
      const settings = 'SELECT setconfig FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase';
      expect((await copied.query(`${settings} WHERE datname = current_database()`)).rows).toEqual([]);
    },
  );

  it("refuses GRANT in an index's function", async () => {
    const index = `CREATE INDEX ON t (in_copy(i, 'GRANT SELECT ON public.t TO reader'))`;
    const { loader } = await load('granting', `${INDEXES}; ${index}`);
    await expect(loader.finish()).rejects.toThrow('cannot run GRANT during a logical copy');
  });
});
