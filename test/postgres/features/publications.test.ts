import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { Fixture } from '../../support/fixture.ts';

const TABLE = 'CREATE TABLE t (id int PRIMARY KEY, v text)';
const PATIENCE = { timeout: 60_000 };

describe('a publication FOR ALL TABLES, read through a proxy', () => {
  let server: TestPostgres;
  let subscriber: pg.Client;
  let c: Fixture;

  beforeAll(async () => {
    [server, c] = await Promise.all([
      startPostgres({ bin: installedBin, settings: { fsync: 'off' } }),
      Fixture.start({ asSuperuser: true, nodes: 2 }),
    ]);
    subscriber = await server.connect();
    await subscriber.query(TABLE);
    await c.run(TABLE, `INSERT INTO t VALUES (0, 'multimaster')`, 'CREATE PUBLICATION everything FOR ALL TABLES');
    // With this little memory, PostgreSQL streams the tests' changes before their COMMIT.
    const options = '-c logical_decoding_work_mem=64kB';
    const conninfo = `host=127.0.0.1 port=${c.cluster.firstPort} user=postgres dbname=postgres options='${options}'`;
    await subscriber.query(
      `CREATE SUBSCRIPTION s CONNECTION ${pg.escapeLiteral(conninfo)} PUBLICATION everything WITH (streaming = on)`,
    );
  });
  afterAll(async () => {
    await subscriber.end();
    await server.stop();
    await c.stop();
  });

  const rows = async (client: pg.Client): Promise<unknown[]> =>
    (await client.query<object>('SELECT id, v FROM t ORDER BY id')).rows;
  const expectArrived = async (): Promise<void> =>
    expect.poll(() => rows(subscriber), PATIENCE).toEqual(await rows(c.client(1)));

  it("has the users' tables only", async () => {
    const tables = await subscriber.query('SELECT srrelid::regclass::text AS name FROM pg_subscription_rel');
    expect(tables.rows).toEqual([{ name: 't' }]);
    await expectArrived();
  });

  it.each([1, 2])("delivers their rows, and none of the cluster's, when node %d writes both", async (node) => {
    await c.on(node, `CREATE INDEX CONCURRENTLY i${node} ON t (v)`);
    await c.on(node, 'TRUNCATE t');
    const many = (from: number) =>
      `INSERT INTO t SELECT g, md5(g::text) FROM generate_series(${from}, ${from} + 1999) g`;
    await c.on(node, many(1), `CREATE SEQUENCE s${node}`, many(2001), 'DELETE FROM t WHERE id > 10');
    await c.on(node, `UPDATE t SET v = 'by ${node}' WHERE id = 1`);
    await expectArrived();
  });
});
