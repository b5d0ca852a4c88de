import { execFile } from 'node:child_process';
import { existsSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { installCatalog, uninstallCatalog } from '../../../src/catalog/install.ts';
import { asUser, runUser } from '../../../src/cli/dev/run-user.ts';
import { BOTH_VERSIONS, startPostgres, testedBin, type TestPostgres } from '../../support/postgres.ts';
import { CHECK_CATALOGS, INSERT, OIDS, TYPES } from './type-oids-cases.ts';

const NODE = { nodeId: 3, stride: 16 };
const VALUES = `SELECT s::text FROM stored s WHERE i = 'a'`;

const valueOf = async <Value>(client: pg.Client, expression: string): Promise<Value> =>
  (await client.query<{ value: Value }>(`SELECT ${expression} AS value`)).rows[0].value;
const dataDirectory = (client: pg.Client) => valueOf<string>(client, `current_setting('data_directory')`);

describe.each(BOTH_VERSIONS)('type OIDs on one server of $name', ({ postgresBin: bin = testedBin }) => {
  let server: TestPostgres;
  let admin: pg.Client;
  /** A session with the setting by which the event triggers recognize a proxy's client. */
  let client: pg.Client;
  let details: unknown[] = [];

  const run = (sql: string) => client.query(`DO $do$ BEGIN ${sql}; END $do$`);
  const oidOf = (type: string) => valueOf<number>(client, `'${type}'::regtype::oid`);

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    admin = await server.connect();
    await admin.query('CREATE EXTENSION amcheck; CREATE TYPE existing AS ENUM ()');
    await installCatalog(admin, NODE);
    client = await server.connect({ options: '-c multimaster.proxy=on' });
    client.on('notice', ({ severity, detail }) => severity === 'WARNING' && details.push(detail));
    for (const sql of [...TYPES, INSERT, 'ANALYZE stored']) await run(sql);
  });
  beforeEach(() => {
    details = [];
  });
  afterAll(() => server.stop());

  it('are not reused after a rollback, or after an interrupted write of the counter', async () => {
    const oids = new Set<number>();
    for (let round = 0; round < 3; round++) {
      await client.query('BEGIN');
      await run('CREATE TYPE undone AS ENUM ()');
      oids.add(await oidOf('undone')).add(await oidOf('undone[]'));
      await client.query('ROLLBACK');
      const older = await valueOf<string>(
        admin,
        `(SELECT f FROM pg_ls_dir('.') f WHERE f ~ 'type_oids'
          ORDER BY split_part(pg_read_file(f), chr(9), 2)::int LIMIT 1)`,
      );
      truncateSync(join(await dataDirectory(admin), older));
    }
    expect([...oids].map((oid) => (oid % NODE.stride) + 1)).toEqual(Array(6).fill(NODE.nodeId));
  });

  it('stay as they are if an expression contains them', async () => {
    await run(`CREATE DOMAIN own AS int CHECK (true) CHECK (pg_typeof(VALUE) <> 'own'::regtype)`);
    expect(details).toEqual([expect.stringContaining('already used by constraint')]);
    await run('DROP DOMAIN own');
  });

  it("stay as they are if the domain's own default contains them", async () => {
    await run(`CREATE FUNCTION set_default() RETURNS event_trigger LANGUAGE plpgsql
        AS 'BEGIN ALTER DOMAIN own SET DEFAULT 1::own; END';
      CREATE EVENT TRIGGER a ON ddl_command_end WHEN TAG IN ('CREATE DOMAIN') EXECUTE FUNCTION set_default();
      CREATE DOMAIN own AS int; DROP DOMAIN own; DROP FUNCTION set_default CASCADE`);
    expect(details).toEqual([expect.stringContaining('already used by type')]);
  });

  it('are not mistaken for a change of owners, for which COMMIT scans the catalogs', async () => {
    await client.query('BEGIN');
    await run('CREATE ROLE other SUPERUSER; SET LOCAL ROLE other; CREATE TYPE owned AS ENUM ()');
    const hasChanged = await valueOf<boolean>(client, 'multimaster.owners_changed()');
    await client.query('ROLLBACK');
    expect(hasChanged).toBe(false);
  });

  it('stay as they are for an existing type that a message names', async () => {
    const sent = { schema: 'public', name: 'existing', oids: [1e9, 1e9 + 1] };
    await run(
      `ALTER TYPE existing OWNER TO pg_monitor; PERFORM multimaster.adopt_type_oids('${JSON.stringify(sent)}')`,
    );
    expect(details).toEqual([expect.stringContaining('An earlier transaction')]);
    expect(await oidOf('existing')).toBeLessThan(1e9);
  });

  it.each([`renumber_type(0, '{}')`, `adopt_type_oids('{}')`, 'next_type_oid()'])(
    'cannot be chosen by an ordinary role with %s',
    async (call) => {
      const attempt = run(`SET LOCAL ROLE pg_write_all_data; PERFORM multimaster.${call}`);
      await expect(attempt).rejects.toThrow('permission denied for function');
    },
  );

  it('leave no write lock on an index of a catalog, which would hide direct writes', async () => {
    await client.query('BEGIN; DISCARD PLANS');
    await run('CREATE TYPE locking AS (n int)');
    const locks = await client.query(`SELECT indexrelid::regclass FROM pg_locks JOIN pg_index ON indexrelid = relation
      WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock' AND relation < 16384`);
    await client.query('ROLLBACK');
    expect(locks.rows).toEqual([]);
  });

  it('follow the setting', async () => {
    await installCatalog(admin, { ...NODE, typeOids: 'local' });
    await run('CREATE TYPE unshared AS ENUM ()');
    await installCatalog(admin, NODE);
    await run('CREATE TYPE shared AS ENUM ()');
    expect(await oidOf('unshared')).toBeLessThan(1e9);
    expect(await oidOf('shared')).toBeGreaterThanOrEqual(1e9);
    expect(details).toEqual([]);
  });

  it('remain after the uninstallation', async () => {
    const before = await admin.query(OIDS);
    await uninstallCatalog(admin);
    expect((await admin.query(OIDS)).rows).toEqual(before.rows);
    await admin.query(`ALTER TYPE mood ADD VALUE 'new'; DROP TYPE shared`);
    await admin.query(CHECK_CATALOGS);
  });

  // The PostgreSQL from npm has no client programs.
  it.runIf(existsSync(join(bin, 'pg_upgrade')))('survive pg_upgrade, and their types a dump', async () => {
    const [oids, values] = [await admin.query(OIDS), await admin.query(VALUES)];
    const target = await startPostgres({ bin, settings: { fsync: 'off' } });
    try {
      const [from, to] = [await dataDirectory(admin), await dataDirectory(await target.connect())];
      const program = (name: string, ...words: string[]) =>
        promisify(execFile)(join(bin, name), words, { cwd: target.socketDir, ...asUser(runUser()) });
      await program('pg_dump', '-Fc', '-f', 'dump', server.uri());
      await Promise.all([server.server.stop(), target.server.stop()]);
      await program('pg_upgrade', '--no-sync', '-U', 'postgres', '-b', bin, '-d', from, '-D', to);
      await target.start();
      const upgraded = await target.connect();
      expect((await upgraded.query(OIDS)).rows).toEqual(oids.rows);
      await upgraded.query('CREATE DATABASE restored');
      await program('pg_restore', '-d', target.uri('restored'), 'dump');
      for (const session of [upgraded, await target.connect({ database: 'restored' })]) {
        expect((await session.query(VALUES)).rows).toEqual(values.rows);
        await session.query(CHECK_CATALOGS);
      }
    } finally {
      await target.stop();
    }
  });
});
