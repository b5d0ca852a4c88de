import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog, uninstallCatalog } from '../../../src/catalog/install.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';

const OPTIONS = { nodeId: 1, stride: 16 };

describe.each(BOTH_VERSIONS)('an object of the proxy, on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  /** A direct connection that imitates a superuser's session through the proxy. */
  let client: pg.Client;

  const systemViews = async (): Promise<unknown[]> =>
    (
      await client.query<object>(`SELECT pg_get_viewdef(oid), reloptions FROM pg_class
        WHERE relname IN ('pg_stats', 'pg_stats_ext', 'pg_stats_ext_exprs') ORDER BY oid`)
    ).rows;
  let originalViews: unknown[];

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    client = await server.connect();
    originalViews = await systemViews();
    await installCatalog(client, OPTIONS);
    await client.query(`SET multimaster.proxy = 'on'`);
    await client.query('CREATE ROLE other SUPERUSER');
  });
  afterAll(() => server.stop());

  /** Runs a schema statement as the proxy would, and rolls it back. Returns the SQLSTATE if it fails. */
  async function refusal(statement: string): Promise<string | undefined> {
    await client.query('BEGIN');
    try {
      await client.query(`SELECT set_config('multimaster.ddl', 'x', true)`);
      await client.query(statement);
      return undefined;
    } catch (error) {
      return (error as pg.DatabaseError).code;
    } finally {
      await client.query('ROLLBACK');
    }
  }

  const REQUIRED = '2BP01';
  const DENIED = '42501';

  it.each([
    ['DROP TABLE IF EXISTS multimaster.membership', REQUIRED],
    ['DROP TABLE multimaster.membership CASCADE', REQUIRED],
    ['DROP SCHEMA multimaster CASCADE', REQUIRED],
    ['DROP FUNCTION multimaster.is_active()', REQUIRED],
    ['DROP EVENT TRIGGER multimaster_10_start', REQUIRED],
    ['DROP PUBLICATION pgmm', REQUIRED],
    ['DROP EXTENSION plpgsql', REQUIRED],
    ['DROP EXTENSION plpgsql CASCADE', REQUIRED],
    ['ALTER EXTENSION plpgsql DROP TABLE multimaster.membership', DENIED],
    ['ALTER TABLE multimaster.membership ADD x int', DENIED],
    ['ALTER TABLE multimaster.membership RENAME TO m', DENIED],
    ['ALTER SCHEMA multimaster RENAME TO m', DENIED],
    ['ALTER FUNCTION multimaster.is_active() OWNER TO other', DENIED],
    [`CREATE OR REPLACE FUNCTION multimaster.is_active() RETURNS boolean LANGUAGE sql AS 'SELECT false'`, DENIED],
    ['CREATE TABLE multimaster.mine (x int)', DENIED],
    ['CREATE INDEX ON multimaster.membership (node)', DENIED],
    ['ALTER PUBLICATION pgmm RENAME TO mine', DENIED],
    [`COMMENT ON TABLE multimaster.membership IS 'mine'`, DENIED],
    ['REVOKE USAGE ON SCHEMA multimaster FROM PUBLIC', DENIED],
    ['REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA multimaster FROM PUBLIC', DENIED],
    ['TRUNCATE multimaster.membership', DENIED],
    ['DELETE FROM multimaster.installation', DENIED],
    [`DO $$ BEGIN UPDATE multimaster.installation SET stride = 1; END $$`, DENIED],
  ])('%s is refused', async (statement, sqlstate) => {
    expect(await refusal(statement)).toBe(sqlstate);
  });

  it.each([
    'CREATE EXTENSION IF NOT EXISTS plpgsql',
    `COMMENT ON EXTENSION plpgsql IS 'PL/pgSQL procedural language'`,
    'CREATE TABLE t (id serial, x int)',
    'GRANT EXECUTE ON FUNCTION now() TO other',
  ])('%s is allowed', async (statement) => {
    expect(await refusal(statement)).toBeUndefined();
  });

  it.skipIf(bin === undefined)('is in no dump', async () => {
    await client.query(`SELECT set_config('multimaster.ddl', 'x', false)`);
    await client.query('CREATE TABLE dumped (id int PRIMARY KEY DEFERRABLE, x int)');
    for (const options of [['--clean', '--if-exists', '--create'], ['--schema-only'], ['--inserts']]) {
      const { stdout } = await promisify(execFile)(join(bin!, 'pg_dump'), [...options, '--dbname', server.uri()]);
      expect(stdout).toContain('dumped');
      expect(stdout).not.toContain('pg_logical_emit_message');
      expect(stdout.split('\n').filter((line) => /multimaster|pgmm|TRIGGER/.test(line))).toEqual([]);
    }
  });

  it('is made part of an extension after an upgrade, and can still be removed', async () => {
    const members = async () =>
      (
        await client.query<{ n: number }>(
          `SELECT count(*)::int AS n FROM pg_depend WHERE deptype = 'e' AND objid >= 16384`,
        )
      ).rows[0].n;
    const all = await members();
    // Make this session act like the proxy's own connection, which may change these objects.
    await client.query(`RESET multimaster.proxy; SET session_replication_role = replica`);
    await client.query('ALTER EXTENSION plpgsql DROP TABLE multimaster.membership');
    await client.query('REVOKE ALL ON FUNCTION multimaster.shared_rows() FROM PUBLIC');
    await client.query(`UPDATE multimaster.installation SET fingerprint = 'earlier'`);
    await installCatalog(client, OPTIONS);
    expect(await members()).toBe(all);
    await uninstallCatalog(client);
    expect(await members()).toBe(0);
    expect(await systemViews()).toEqual(originalViews);
    expect((await client.query(`SELECT FROM pg_namespace WHERE nspname = 'multimaster'`)).rowCount).toBe(0);
    expect((await client.query('SELECT FROM pg_publication')).rowCount).toBe(0);
    expect((await client.query('SELECT FROM pg_event_trigger')).rowCount).toBe(0);
  });
});
