import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import type { CopyHeader } from '../../../src/features/reclone/logical-copy/frames.ts';
import { CopyLoader } from '../../../src/features/reclone/logical-copy/loader.ts';
import { LogicalCopy } from '../../../src/features/reclone/logical-copy/logical-copy.ts';
import { copyName, oldName } from '../../../src/features/reclone/logical-copy/names.ts';
import { dropCopies, dropFormer, swapDatabases } from '../../../src/features/reclone/logical-copy/swap.ts';
import type { TargetServer } from '../../../src/features/reclone/logical-copy/target-server.ts';
import { persistCommitted } from '../../../src/replication/commit/commit-origins.ts';
import { logIndex, nodeId } from '../../../src/runtime/ids.ts';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';

const INDEX = logIndex(4711);
const PIECE = 64 * 1024;
const TIME = '20260102T030405Z';

const CONTENTS = `
CREATE ROLE owner NOLOGIN;
CREATE TABLE plain (id serial PRIMARY KEY, twice int GENERATED ALWAYS AS (v * 2) STORED, v int);
INSERT INTO plain (v) SELECT i FROM generate_series(1, 1000) i;
ALTER TABLE plain OWNER TO owner;
CREATE TABLE noticed (at int REFERENCES plain);
CREATE FUNCTION notice() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO noticed VALUES (NEW.id); RETURN NEW; END';
CREATE TRIGGER notice AFTER INSERT ON plain FOR EACH ROW EXECUTE FUNCTION notice();
CREATE MATERIALIZED VIEW stale AS SELECT count(*) FROM plain;
INSERT INTO plain (v) VALUES (0);
SET app.tenant = 4; SET timezone = 'Asia/Tokyo';
CREATE DOMAIN tenant int CHECK (VALUE = current_setting('app.tenant')::int);
CREATE FUNCTION hour_of(timestamptz) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT extract(hour FROM $1)';
CREATE TABLE of_session (
  tenant tenant, zone text CHECK (zone = current_setting('timezone')), at timestamptz, hour int GENERATED ALWAYS AS (hour_of(at)) STORED);
INSERT INTO of_session VALUES (4, 'Asia/Tokyo', '2024-07-01 12:00+00');
CREATE TABLE parents (id int PRIMARY KEY) PARTITION BY LIST (id);
CREATE TABLE all_parents PARTITION OF parents DEFAULT;
CREATE TABLE "Orphans" (a int REFERENCES plain DEFERRABLE, b int REFERENCES parents);
ALTER TABLE "Orphans" ADD CONSTRAINT not_valid FOREIGN KEY (b) REFERENCES plain NOT VALID;
CREATE TABLE scattered (a int REFERENCES plain ON DELETE CASCADE, b int REFERENCES parents) PARTITION BY LIST (a);
CREATE TABLE scattered_one PARTITION OF scattered FOR VALUES IN (-1);
CREATE TABLE scattered_rest PARTITION OF scattered DEFAULT PARTITION BY LIST (b);
CREATE TABLE scattered_deep PARTITION OF scattered_rest DEFAULT;
SET session_replication_role = replica; INSERT INTO "Orphans" VALUES (-1, -1);
INSERT INTO scattered VALUES (-1, -1), (-2, -2); RESET session_replication_role;
SELECT lo_from_bytea(99, decode(repeat('00ff', 3000), 'hex'));
`;

/** The objects of an ordinary role. `witness` fails if it runs as a superuser, or can become one. */
const OF_OWNER = String.raw`
CREATE FUNCTION witness(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql SET work_mem = '5MB' AS $$ BEGIN
  BEGIN
    PERFORM set_config('session_authorization', NULL, true);
  EXCEPTION WHEN insufficient_privilege THEN NULL; END;
  IF has_table_privilege('pg_authid', 'SELECT') THEN RAISE 'ran as a superuser'; END IF;
  RETURN x; END $$;
CREATE DOMAIN checked AS int CHECK (witness(VALUE) > 0);
CREATE TABLE indexed (id serial PRIMARY KEY, d checked[] DEFAULT '{1}' CHECK (witness(id) > 0),
  EXCLUDE (witness(id) WITH =));
CREATE INDEX ON indexed ((id + witness(1))) WHERE cardinality('{1}'::checked[]) > 0;
CREATE STATISTICS counted ON (id + witness(2)) FROM indexed;
CREATE POLICY shown ON indexed USING (cardinality('{1}'::checked[]) > 0);
CREATE FUNCTION of_row(indexed) RETURNS int IMMUTABLE LANGUAGE sql RETURN 1;
ALTER TABLE indexed ADD CONSTRAINT circular
  CHECK (NOT has_table_privilege('pg_authid', 'SELECT') AND of_row(indexed) = 1);
INSERT INTO indexed DEFAULT VALUES;
CREATE TABLE keyed (a int) PARTITION BY LIST (witness(a));
CREATE TABLE keyed_one PARTITION OF keyed FOR VALUES IN (1);
INSERT INTO keyed VALUES (1);
CREATE TABLE computed (a int, g int GENERATED ALWAYS AS (witness(a)) STORED, t text, b bool, r keyed, bytes bytea);
INSERT INTO computed (a, t, b, r, bytes)
  VALUES (1, E'\\N\t\n\r\\. é', true, ROW(NULL), '\x00'), (2, NULL, NULL, NULL, '');
CREATE INDEX ON computed ((a + witness(1)));
ALTER TABLE computed ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
REVOKE ALL ON computed FROM owner;
CREATE MATERIALIZED VIEW wide AS SELECT i, repeat('x', 1000) AS filler FROM generate_series(1, 2500) i;
CREATE INDEX ON wide ((i + witness(1)))`;

/** The donor runs the machine's PostgreSQL 15. The target runs the tests' default version, which may be newer. */
describe.skipIf(installedBin === undefined)('a logical copy between two servers', () => {
  let donor: TestPostgres;
  let target: TestPostgres;
  let client: pg.Client;

  beforeAll(async () => {
    [donor, target] = await Promise.all([startPostgres({ bin: installedBin }), startPostgres()]);
    const [at, to] = await Promise.all([donor.connect(), target.connect()]);
    await Promise.all([at.query('CREATE DATABASE app'), to.query('CREATE DATABASE app')]);
    client = await donor.connect({ database: 'app' });
    await client.query(CONTENTS);
    await expect(client.query('CREATE INDEX CONCURRENTLY failed ON plain ((1 / v))')).rejects.toThrow(
      'division by zero',
    );
    await installCatalog(client, { nodeId: 1, stride: 16 });
    await client.query('SET session_replication_role = replica; GRANT CREATE ON SCHEMA public TO owner');
    await asOwner(OF_OWNER);
    const old = await target.connect({ database: 'app' });
    await old.query('CREATE TABLE old (i int)');
    await to.query('CREATE ROLE former LOGIN');
    await old.query('ALTER TABLE old OWNER TO former');
    await old.end();
  });
  afterAll(() => Promise.all([donor.stop(), target.stop()]));

  const at = ({ host, port }: TestPostgres) => ({ host, port, user: 'postgres' });

  const asOwner = (sql: string) =>
    client.query(`SELECT multimaster.run_as('owner', ARRAY[$1], path => 'public')`, [sql]);

  const begin = () =>
    LogicalCopy.begin({
      server: at(donor),
      node: nodeId(1),
      databases: ['app'],
      keys: ['app'],
      former: [],
      rate: 1e9,
      forMajor: target.major,
      toolsDirectory: installedBin,
      environment: () => Promise.resolve({ PGHOST: donor.host, PGPORT: String(donor.port), PGUSER: 'postgres' }),
      pauseCommits: async (_, look) => ({ index: INDEX, found: await look() }),
    });

  const server = (): TargetServer => ({
    server: at(target),
    databases: ['app'],
    maintenance: 'postgres',
    node: nodeId(2),
    cluster: 'c',
    stride: 16,
  });

  async function load(trustsRoles = false): Promise<CopyHeader> {
    const copy = await begin();
    const loader = new CopyLoader({ ...server(), trustsRoles });
    try {
      for (let end = false; !end;) {
        const piece = await copy.take(PIECE);
        await loader.push(piece.bytes);
        end = piece.end;
      }
      return await loader.finish();
    } finally {
      copy.stop();
      loader.abandon();
    }
  }

  const databases = async () => {
    const one = await target.connect();
    const { rows } = await one.query<{ name: string }>(
      `SELECT datname AS name FROM pg_database WHERE datname LIKE 'app%' ORDER BY 1`,
    );
    await one.end();
    return rows.map(({ name }) => name);
  };

  it('leaves nothing when it is aborted', async () => {
    const copy = await begin();
    const loader = new CopyLoader(server());
    await loader.push((await copy.take(4096)).bytes);
    await expect(loader.finish()).rejects.toThrow('ended before it was complete');
    copy.stop();
    loader.abandon();
    await dropCopies(server());
    expect(await databases()).toEqual(['app']);
    const one = await target.connect();
    expect((await one.query(`SELECT FROM pg_roles WHERE rolname = 'owner'`)).rowCount).toBe(0);
    await one.end();
  });

  it('aborts when a session alters a table that it has not yet read', async () => {
    const copy = await begin();
    await copy.take(1);
    // Alter the table the way a replay would.
    await client.query('SET session_replication_role = replica');
    const change = client.query('ALTER TABLE plain ADD COLUMN later int');
    await waitFor('it has ended', () =>
      copy.take(1).then(
        () => false,
        (error: unknown) => /was not copied yet/.test((error as Error).message),
      ),
    );
    await change;
    await client.query('ALTER TABLE plain DROP COLUMN later');
  });

  it("is refused if it would run an ordinary role's function, unless the roles are trusted", async () => {
    await asOwner('CREATE TABLE folded (a int) PARTITION BY LIST ((a + witness(1)))');
    await asOwner('CREATE TABLE folded_one PARTITION OF folded FOR VALUES IN (1)');
    await expect(load()).rejects.toThrow(/function public\.witness\(integer\).*physical copy.*reclone\.trust_roles/);
    await dropCopies(server());
    await expect(load(true)).rejects.toThrow('ran as a superuser');
    await dropCopies(server());
    await asOwner('DROP TABLE folded');
  });

  it('does not restore the default privileges of an object that has none', async () => {
    await client.query('REVOKE ALL ON DATABASE app FROM PUBLIC, postgres; REVOKE ALL ON LARGE OBJECT 99 FROM postgres');
    await load();
    const copy = await target.connect({ database: copyName('app') });
    const { rows } = await copy.query(`SELECT datacl::text, lomacl::text FROM pg_database, pg_largeobject_metadata
      WHERE datname = current_database()`);
    await copy.end();
    await dropCopies(server());
    await client.query('GRANT CONNECT, TEMP ON DATABASE app TO PUBLIC; GRANT ALL ON DATABASE app TO postgres');
    expect(rows).toEqual([{ datacl: '{}', lomacl: '{}' }]);
  });

  it('replaces the existing data, however often it is repeated', async () => {
    const header = await load();
    expect(header.index).toBe(INDEX);
    await swapDatabases(server(), header, TIME);
    await swapDatabases(server(), header, TIME);
    expect(await databases()).toEqual(['app', `app_pgmm_old_${TIME}`]);
    const left = await dropFormer(server(), header, TIME, true);
    expect(left).toHaveLength(2);
    const one = await target.connect({ database: 'app' });
    const ask = async (sql: string) => (await one.query<{ v: unknown }>(sql)).rows.map(({ v }) => v);
    expect(await ask('SELECT sum(twice) AS v FROM plain')).toEqual(['1001000']);
    expect(await ask('SELECT count(*) AS v FROM noticed')).toEqual(['1']);
    expect(await ask('SELECT indexrelid::regclass::text AS v FROM pg_index WHERE NOT indisready')).toEqual(['failed']);
    // The copy keeps the generated value and does not check the row again. Later writes are checked as usual.
    expect(await ask('SELECT hour AS v FROM of_session')).toEqual([21]);
    await expect(ask('UPDATE of_session SET hour = 1')).rejects.toMatchObject({ code: '428C9' });
    await expect(ask(`UPDATE of_session SET zone = 'x'`)).rejects.toMatchObject({
      constraint: 'of_session_zone_check',
    });
    await expect(ask('SELECT 4::tenant')).rejects.toMatchObject({ code: '42704' });
    expect(await ask('SELECT a AS v FROM "Orphans"')).toEqual([-1]);
    expect(await ask('SELECT conname AS v FROM pg_constraint WHERE NOT convalidated')).toEqual(['not_valid']);
    await expect(ask('INSERT INTO "Orphans" VALUES (-2)')).rejects.toMatchObject({ code: '23503' });
    expect(await ask('SELECT a AS v FROM scattered ORDER BY a')).toEqual([-2, -1]);
    await expect(ask('INSERT INTO scattered VALUES (NULL, -3)')).rejects.toMatchObject({ code: '23503' });
    const keys = `SELECT concat_ws(' ', conrelid::regclass, conname, confrelid::regclass, conislocal) AS v FROM pg_constraint
      WHERE conrelid::regclass::text ~ '^scattered' AND confrelid <> 'all_parents'::regclass ORDER BY 1`;
    expect(await ask(keys)).toEqual((await client.query<{ v: string }>(keys)).rows.map(({ v }) => v));
    expect(await ask('SELECT count AS v FROM stale')).toEqual(['1000']);
    expect(await ask('SELECT length(lo_get(99)) AS v')).toEqual([6000]);
    expect(await ask(`SELECT relkind AS v FROM pg_class WHERE relname = 'stale'`)).toEqual(['m']);
    expect(await ask(`SELECT tableowner AS v FROM pg_tables WHERE tablename = 'plain'`)).toEqual(['owner']);
    for (const sql of [
      'SELECT c::text AS v FROM ONLY computed c ORDER BY a',
      'SELECT md5(string_agg(w::text, NULL ORDER BY i)) AS v FROM wide w',
      'SELECT i::text AS v FROM indexed i',
      `SELECT relispartition AS v FROM pg_class WHERE relname = 'keyed_one'`,
      `SELECT proconfig AS v FROM pg_proc WHERE proname IN ('witness', 'of_row') ORDER BY proname`,
    ]) {
      const question = `SELECT json_agg(q.v)::text AS v FROM (${sql}) q`;
      // Disable witness() while reading, because the test plans its queries, and so index expressions, as a superuser.
      const read = async (from: pg.Client) => {
        await from.query(`BEGIN; UPDATE pg_proc SET prosrc = 'BEGIN RETURN x; END' WHERE proname = 'witness'`);
        const { rows } = await from.query<{ v: string }>(question);
        await from.query('ROLLBACK');
        return rows[0].v;
      };
      expect(await read(one), sql).toBe(await read(client));
    }
    expect(await ask(`SELECT evtname AS v FROM pg_event_trigger WHERE evtname ~ '^pgmm'`)).toEqual([]);
    // The sequence continues beyond every value that any node has used.
    const [next] = await ask(`SELECT nextval('plain_id_seq')::int AS v`);
    expect(next).toBeGreaterThan(1001);
    expect(
      await ask(`SELECT pg_replication_origin_progress(roname, true)::text AS v FROM pg_replication_origin`),
    ).toEqual([expect.stringMatching(/^0\/0*1267$/)]);
    expect(await ask(`SELECT node AS v FROM multimaster.membership`)).toEqual([1]);
    expect(await ask(`SELECT rolname AS v FROM pg_roles WHERE rolname ~ '^former' AND NOT rolcanlogin`)).toEqual([
      `former_pgmm_old_${TIME}`,
    ]);
    await one.end();
    await dropFormer(server(), header, TIME, false);
    expect(await databases()).toEqual(['app']);
  });

  it('replaces databases whose long names differ only at the end', async () => {
    const names = ['01', '02'].map((end) => `app${'ü'.repeat(24)}${end}`);
    const all = ['app', ...names];
    const header = { ...(await load()), databases: all, keys: all };
    const admin = await target.connect();
    for (const name of names) {
      for (const one of [name, copyName(name)]) await admin.query(`CREATE DATABASE "${one}"`);
      const inside = await target.connect({ database: name });
      await inside.query('CREATE TABLE old ()');
      await inside.end();
    }
    await admin.end();
    await swapDatabases(server(), header, TIME);
    const left = (await dropFormer(server(), header, TIME, true)).join();
    for (const name of names) expect(left).toContain(`database "${name}" are in "${oldName(name, TIME)}"`);
    await dropFormer(server(), header, TIME, false);
    expect(await databases()).toEqual(all);
  });

  it('retires older databases that the cluster has dropped or renamed, but no local one', async () => {
    const former = ['app_dropped', 'app_local'];
    const header = { ...(await load()), databases: ['app', 'app_new'], keys: ['app', 'app_renamed'], former };
    const admin = new ControlClient({ ...server().server, database: 'postgres', applicationName: 'test' });
    await admin.connect();
    for (const name of [...former, 'app_renamed', copyName('app_new')]) await admin.ask(`CREATE DATABASE ${name}`);
    const replicated = `SELECT oid::text FROM pg_database WHERE datname IN ('app_dropped', 'app_renamed')`;
    for (const { oid } of (await admin.ask<{ oid: string }>(replicated)).rows)
      await persistCommitted(admin, oid, INDEX);
    await admin.end();
    const inside = await target.connect({ database: 'app_dropped' });
    await inside.query(`BEGIN; PREPARE TRANSACTION 'foreign'`);
    await expect(swapDatabases(server(), header, TIME)).rejects.toThrow(
      '"foreign" is prepared in database "app_dropped"',
    );
    await inside.query(`COMMIT PREPARED 'foreign'`);
    await inside.end();
    await swapDatabases(server(), header, TIME);
    await swapDatabases(server(), header, TIME);
    await dropFormer(server(), header, TIME, false);
    expect((await databases()).filter((name) => name.startsWith('app_'))).toEqual(['app_local', 'app_new']);
  });

  it('renames roles whose long names differ only at the end', async () => {
    const names = ['01', '02'].map((end) => `${'ü'.repeat(30)}${end}`);
    const admin = await target.connect();
    for (const name of names) await admin.query(`CREATE ROLE "${name}"; CREATE SCHEMA AUTHORIZATION "${name}"`);
    await dropFormer(server(), await load(), TIME, false);
    const { rowCount } = await admin.query(`SELECT FROM pg_roles WHERE rolname LIKE 'ü%_pgmm_old_${TIME}'`);
    await admin.end();
    expect(rowCount).toBe(2);
  });
});
