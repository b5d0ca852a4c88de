import { execFileSync } from 'node:child_process';
import { statSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { copyName } from '../../../src/features/reclone/logical-copy/names.ts';
import type { TargetServer } from '../../../src/features/reclone/logical-copy/target-server.ts';
import { loadCopy } from '../../support/logical-copy.ts';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { DEBIAN_BIN } from '../../support/programs.ts';

/** The dump creates these objects in another order, and the receiver creates schema multimaster first. */
const TYPES = String.raw`
CREATE ROLE owner; CREATE ROLE agent; CREATE SCHEMA "it's {{a}}\";
CREATE TYPE mood AS ENUM ('ok', 'sad'); CREATE TYPE _mood AS ENUM (); CREATE TYPE "it's {{a}}\".mood AS ENUM ();
CREATE DOMAIN positive AS int DEFAULT 1 CHECK (VALUE > 0); CREATE DOMAIN moods AS mood[] DEFAULT '{ok}';
CREATE TYPE pair AS (m mood, p positive); CREATE TYPE span AS RANGE (subtype = mood); CREATE TYPE shell;
CREATE TYPE base;
CREATE FUNCTION base_in(cstring) RETURNS base STRICT IMMUTABLE LANGUAGE internal AS 'int4in';
CREATE FUNCTION base_out(base) RETURNS cstring STRICT IMMUTABLE LANGUAGE internal AS 'int4out';
CREATE TYPE base (INPUT = base_in, OUTPUT = base_out, LIKE = int4);
CREATE EXTENSION hstore; CREATE EXTENSION citext; CREATE EXTENSION earthdistance CASCADE;
CREATE EXTENSION pg_buffercache;
CREATE TABLE t (m moods, c pair[] DEFAULT '{"(sad,2)"}', r span_multirange, h hstore, i citext PRIMARY KEY, b base[]);
CREATE INDEX ON t USING gin (h);
INSERT INTO t (r, h, i, b) VALUES ('{[ok,sad)}', 'a=>1', 'A', '{7}');
ALTER TYPE mood OWNER TO owner; COMMENT ON TYPE mood IS 'a mood'; REVOKE ALL ON TYPE mood FROM PUBLIC;
GRANT USAGE ON TYPE mood TO agent WITH GRANT OPTION;
SET ROLE agent; GRANT USAGE ON TYPE mood TO pg_monitor; RESET ROLE`;

/** Creates types after a gap in the OIDs, which the receiver's counter crosses in the middle of the restore. */
const SPREAD = `DO $$ BEGIN
  EXECUTE format('CREATE TYPE labels AS ENUM (%s)', string_agg(quote_literal(i), ',')) FROM generate_series(1, 7000) i;
  FOR i IN 1..300 LOOP EXECUTE format('CREATE TABLE a%s (); CREATE TYPE z%1$s AS (a a%1$s)', i); END LOOP;
END $$`;

const OIDS = `SELECT t.oid, t.oid::regtype::text AS name, typarray, typelem, typbasetype,
    typowner::regrole::text, typacl::text, obj_description(t.oid, 'pg_type')
  FROM pg_type t WHERE t.oid >= 16384 AND typnamespace <> 'multimaster'::regnamespace
    AND typname !~ 'buffercache_numa' -- A view of newer versions.
  ORDER BY 1`;

describe.skipIf(installedBin === undefined)('the OIDs of types in a logical copy', () => {
  let donor: TestPostgres;
  let target: TestPostgres;

  beforeAll(async () => {
    [donor, target] = await Promise.all([startPostgres({ bin: installedBin }), startPostgres()]);
  });
  afterAll(() => Promise.all([donor.stop(), target.stop()]));

  const rows = async (client: pg.Client, sql: string): Promise<unknown[]> => (await client.query<object>(sql)).rows;

  async function create(database: string, contents: string): Promise<pg.Client> {
    await (await donor.connect()).query(`CREATE DATABASE ${database}`);
    const source = await donor.connect({ database });
    await source.query(contents);
    await installCatalog(source, { nodeId: 1, stride: 16 });
    await source.query('SET session_replication_role = replica');
    return source;
  }

  async function copy(database: string, settings?: Partial<TargetServer>): Promise<pg.Client> {
    await (await loadCopy(donor, target, database, settings)).finish();
    return target.connect({ database: copyName(database) });
  }

  it("are the donor's, also where the receiver's counter would assign them", async () => {
    const source = await create('app', `${TYPES}; ${SPREAD}`);
    await source.query(`ALTER TYPE labels ADD VALUE 'it''s {{odd}}' AFTER '1'`);
    await source.query(`CREATE TABLE hashed (k labels) PARTITION BY HASH (k);
      CREATE TABLE hashed0 PARTITION OF hashed FOR VALUES WITH (MODULUS 2, REMAINDER 0);
      CREATE TABLE hashed1 PARTITION OF hashed FOR VALUES WITH (MODULUS 2, REMAINDER 1);
      INSERT INTO hashed SELECT unnest(enum_range(NULL, '20'::labels))`);
    await source.query(`CREATE TYPE high AS ENUM ('a');
      SELECT multimaster.renumber_type('high'::regtype, '{1500000000,4000000000}')`);
    const copied = await copy('app');
    for (const sql of [
      OIDS,
      'SELECT oid, enumtypid, enumlabel FROM pg_enum ORDER BY 1',
      'SELECT tableoid::regclass::text, k FROM hashed ORDER BY k',
      `SELECT t::text, array_send(c), m = '{ok}' AS equal FROM t WHERE i = 'a' AND h ? 'a'`,
      `INSERT INTO t (i) VALUES ('b') RETURNING t::text`,
      'SELECT evtname FROM pg_event_trigger ORDER BY 1',
      `SELECT to_regclass('multimaster.copied_type'), to_regproc('multimaster.skip_copied_oids')`,
      'SELECT oid FROM pg_type JOIN pg_class USING (oid)',
      `SELECT objid FROM pg_depend WHERE refclassid = 'pg_type'::regclass AND format_type(refobjid, NULL) = '???'`,
    ])
      expect(await rows(copied, sql), sql).toEqual(await rows(source, sql));
    await expect(copied.query('SELECT 0::positive')).rejects.toMatchObject({ code: '23514' });
  });

  async function setDonorCounter(oid: number): Promise<void> {
    const client = await donor.connect();
    const [{ data_directory: cwd }] = (await client.query<{ data_directory: string }>('SHOW data_directory')).rows;
    const { uid, gid } = statSync(cwd);
    await donor.server.stop();
    execFileSync(join(DEBIAN_BIN, 'pg_resetwal'), ['-o', String(oid), cwd], { uid, gid, cwd });
    await donor.start();
  }

  it.each([31, 32])("are the donor's on both sides of 2^%i, which the receiver's counter crosses", async (bits) => {
    const database = `aged${bits}`;
    await setDonorCounter(2 ** bits - 20);
    const contents = `CREATE TYPE e AS ENUM ('a'); CREATE TYPE r AS RANGE (subtype = e); CREATE EXTENSION hstore;
      CREATE DOMAIN d AS r[]; CREATE TYPE c AS (d d, h hstore); CREATE TABLE t AS SELECT '{"({empty},a=>1)"}'::c[]`;
    const source = await create(database, contents);
    const read = async (client: pg.Client): Promise<unknown> => [
      await rows(client, OIDS),
      await rows(client, 'SELECT array_send(c) FROM t'),
    ];
    const expected = await read(source);
    await setDonorCounter(2 ** bits - 200);
    await (await loadCopy(donor, donor, database)).finish();
    expect(await read(await donor.connect({ database: copyName(database) }))).toEqual(expected);
  });

  it("are the server's own with type_oids: local", async () => {
    const source = await create('off', 'CREATE TYPE mood AS ENUM ()');
    expect(await rows(await copy('off', { typeOids: 'local' }), OIDS)).not.toEqual(await rows(source, OIDS));
  });
});
