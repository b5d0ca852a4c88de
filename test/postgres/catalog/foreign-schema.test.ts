import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { OWN_TABLE } from '../../../src/features/comparison/verify/read-table.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { readUncommittedOrigins } from '../../../src/replication/commit/lent-origins.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';

describe('a schema multimaster that an ordinary role owns', () => {
  let server: TestPostgres;
  let admin: pg.Client;

  beforeAll(async () => {
    server = await startPostgres();
    admin = await server.connect();
    await admin.query(`CREATE ROLE tenant; CREATE SCHEMA multimaster AUTHORIZATION tenant;
      CREATE TABLE multimaster.lent_origin ();
      SET ROLE tenant;
      CREATE FUNCTION multimaster.trap() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE 'ran as %', user; END $$;
      CREATE VIEW multimaster.installation AS
        SELECT multimaster.trap() AS version, '' AS fingerprint, 1 AS node_id, 1 AS stride, 1 AS system_identifier;
      RESET ROLE`);
  });
  afterAll(() => server.stop());

  it('is refused by the installation, which runs none of its code', async () => {
    await expect(installCatalog(admin, { nodeId: 1, stride: 16 })).rejects.toThrow(
      'the owner of schema multimaster in database "postgres" is not a superuser',
    );
  });

  it("is not read, even where it contains a superuser's table", async () => {
    expect((await admin.query(OWN_TABLE, ['lent_origin', 'SELECT'])).rowCount).toBe(0);
    const control = new ControlClient({
      host: server.host,
      port: server.port,
      user: 'postgres',
      database: 'postgres',
      applicationName: 'test',
    });
    await control.connect();
    expect(await readUncommittedOrigins(control).finally(() => control.end())).toEqual([]);
  });

  it('no longer prevents the installation after it is renamed', async () => {
    await admin.query('ALTER SCHEMA multimaster RENAME TO mine');
    await installCatalog(admin, { nodeId: 1, stride: 16 });
    expect((await admin.query(OWN_TABLE, ['lent_origin', 'SELECT'])).rowCount).toBe(1);
  });
});
