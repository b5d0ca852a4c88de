import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { isReady } from '../../support/ready.ts';
import { Fixture } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const SCHEMA = `
  CREATE TABLE account (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int, note text, twice int GENERATED ALWAYS AS (2 * n) STORED);
  CREATE TABLE "Tick's" (account int REFERENCES account, at timestamptz DEFAULT clock_timestamp());
  CREATE TABLE part (n int, t text) PARTITION BY RANGE (n);
  CREATE TABLE low PARTITION OF part FOR VALUES FROM (0) TO (10); CREATE TABLE high PARTITION OF part DEFAULT;
  CREATE TABLE some_of (id int PRIMARY KEY, shown text, hidden text)`;
const PATIENCE = { timeout: 60_000 };

describe('a cluster that subscribes to an ordinary server', () => {
  let server: TestPostgres;
  let publisher: pg.Client;
  let c: Fixture;
  let conninfo: string;

  beforeAll(async () => {
    [server, c] = await Promise.all([
      startPostgres({ bin: installedBin, settings: { fsync: 'off', wal_level: 'logical', DateStyle: 'German' } }),
      Fixture.start({ asSuperuser: true }),
    ]);
    publisher = await server.connect();
    conninfo = `host=127.0.0.1 port=${server.port} user=postgres`;
    await publisher.query(`${SCHEMA}; SET DateStyle = ISO;
      ${['part', 'low', 'high'].map((table) => `ALTER TABLE ${table} REPLICA IDENTITY FULL;`).join('')}
      INSERT INTO account (n, note) SELECT 0, (SELECT string_agg(md5(g::text), E'\\t') FROM generate_series(1, i) g) FROM generate_series(1, 300) i;
      CREATE PUBLICATION "it's" FOR TABLE account, "Tick's", part WITH (publish_via_partition_root)`);
    await c.run(SCHEMA);
  });
  afterAll(async () => {
    await publisher.end();
    await Promise.all([c.stop(), server.stop()]);
  });

  const lines = async (client: pg.Client, from: string): Promise<string[]> =>
    (await client.query<{ r: string }>(`SELECT r::text FROM ${from} r`)).rows.map(({ r }) => r).sort();
  const slots = (): Promise<string[]> => lines(publisher, '(SELECT slot_name FROM pg_replication_slots)');
  const enabled = (): Promise<string[]> => lines(c.client(3), '(SELECT name, enabled FROM multimaster.subscriptions)');

  async function expectArrived(...tables: string[]): Promise<void> {
    for (const table of tables)
      await expect.poll(() => lines(c.client(3), table), PATIENCE).toEqual(await lines(publisher, table));
  }

  /**
   * Runs `act` during writes on the publisher. Table "Tick's" has no key, so a row applied twice shows as a duplicate.
   */
  async function whileWritten(act: () => Promise<unknown>): Promise<void> {
    const writer = await server.connect();
    const over = new AbortController();
    const written = (async (): Promise<void> => {
      for (let id = 1; !over.signal.aborted; id = (id % 300) + 1)
        await writer.query(
          `UPDATE account SET n = n + 1 WHERE id = ${id}; INSERT INTO "Tick's" VALUES (${id}); SELECT pg_sleep(0.004)`,
        );
    })();
    await act().finally(() => over.abort());
    await written;
    await writer.end();
    await expectArrived('account', `"Tick's"`);
  }

  async function getsOn(): Promise<void> {
    const { length } = await lines(publisher, `"Tick's"`);
    await expect.poll(async () => (await lines(c.client(3), `"Tick's"`)).length, PATIENCE).toBeGreaterThan(length + 50);
  }

  it('refuses what cannot work, and leaves neither subscription nor slot', async () => {
    await publisher.query('CREATE TABLE only_there (); CREATE PUBLICATION other FOR TABLE only_there');
    await c.run('CREATE ROLE app');
    const create = `CREATE SUBSCRIPTION s CONNECTION '${conninfo}' PUBLICATION`;
    const code = async (...sql: string[]): Promise<string | undefined> => (await c.refusal(2, ...sql))?.code;
    expect(await code(`${create} other`)).toBe('42P01');
    expect(await code(`${create} "it's" WITH (copy_data = maybe)`)).toBe('42601');
    expect(await code(`${create.replace('user=postgres', 'user=nobody')} "it's"`)).toBe('08006');
    expect((await c.refusal(2, `CREATE SUBSCRIPTION s CONNECTION 'port=-1' PUBLICATION p`))?.message).toMatch(
      /could not connect to the publisher: invalid port number: "-1"$/,
    );
    expect(await code('SELECT 1', `${create} "it's"`)).toBe('25001');
    expect(await code(`DO $$ BEGIN ${create} p WITH (connect = false); ALTER SUBSCRIPTION s ENABLE; END $$`)).toBe(
      '0A000',
    );
    await c.on(2, 'SET ROLE app');
    expect(await code(`${create} "it's"`)).toBe('42501');
    await c.on(2, 'RESET ROLE');
    expect([await slots(), await lines(c.client(2), 'pg_subscription')]).toEqual([[], []]);
  });

  it('copies tables that are being written, and follows them', async () => {
    await whileWritten(async () => {
      await c.on(2, `CREATE SUBSCRIPTION s CONNECTION '${conninfo}' PUBLICATION "it's" WITH (disable_on_error)`);
      await getsOn();
    });
    await publisher.query(`INSERT INTO part VALUES (5, 'gone'); TRUNCATE part;
      INSERT INTO part SELECT i % 20, 'x' FROM generate_series(1, 60) i;
      UPDATE part SET n = n + 1, t = NULL WHERE n < 10; DELETE FROM part WHERE n = 11`);
    await expectArrived('part');
    await c.expectSame();
  });

  it('sets an identity column that the publisher has regenerated', async () => {
    await publisher.query('INSERT INTO account (n) VALUES (-1); UPDATE account SET id = DEFAULT WHERE n = -1');
    await expectArrived('account');
  });

  it('adds another publication, with its filter and columns, and fills its own columns', async () => {
    await publisher.query(`INSERT INTO some_of VALUES (1, 'a', 'x'), (2, 'b', 'x');
      CREATE PUBLICATION filtered FOR TABLE some_of (id, shown) WHERE (id % 2 = 0)`);
    await c.on(3, 'ALTER TABLE some_of ADD own serial');
    await c.on(3, 'ALTER SUBSCRIPTION s ADD PUBLICATION filtered');
    const arrived = (): Promise<string[]> => lines(c.client(3), '(SELECT id, shown, hidden, own > 0 FROM some_of)');
    await expect.poll(arrived, PATIENCE).toEqual(['(2,b,,t)']);
    await publisher.query(`INSERT INTO some_of VALUES (3, 'c', 'x'), (4, 'd', 'x')`);
    await expect.poll(arrived, PATIENCE).toEqual(['(2,b,,t)', '(4,d,,t)']);
  });

  it('copies a table that was published later, after REFRESH PUBLICATION', async () => {
    await publisher.query('CREATE TABLE later AS SELECT 1 AS n; ALTER PUBLICATION filtered ADD TABLE later');
    await c.each('CREATE TABLE later (n int)', 'ALTER SUBSCRIPTION s REFRESH PUBLICATION');
    await expectArrived('later', `"Tick's"`);
  });

  it('names the one transaction that fails, which can be skipped', async () => {
    await c.on(
      2,
      'ALTER SUBSCRIPTION s DISABLE',
      'ALTER SUBSCRIPTION s RENAME TO moved',
      'INSERT INTO some_of VALUES (8)',
    );
    expect(await enabled()).toEqual(['(moved,f)']);
    for (const id of [6, 8, 10]) await publisher.query(`INSERT INTO some_of VALUES (${id})`);
    await c.on(3, 'ALTER SUBSCRIPTION moved ENABLE');
    await expect.poll(enabled, PATIENCE).toEqual(['(moved,f)']);
    expect(await lines(c.client(3), '(SELECT id FROM some_of WHERE id > 4)')).toEqual(['(6)', '(8)']);
    const lsn = /"23505".*"lsn":"(.+?)"/.exec(c.cluster.log(1, 'proxy'))![1];
    await c.each(`ALTER SUBSCRIPTION moved SKIP (lsn = '${lsn}')`, 'ALTER SUBSCRIPTION moved ENABLE');
    await expectArrived('(SELECT id FROM some_of WHERE id > 4)');
  });

  it('stops at a row whose generated column differs between nodes', async () => {
    await c.each(
      `CREATE FUNCTION chance(int) RETURNS float IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN ($1 - 1) * random(); END'`,
      'ALTER TABLE later ADD g float GENERATED ALWAYS AS (chance(n)) STORED',
    );
    await publisher.query('INSERT INTO later VALUES (2)');
    await expect.poll(enabled, PATIENCE).toEqual(['(moved,f)']);
    await c.each('ALTER TABLE later DROP g', 'ALTER SUBSCRIPTION moved ENABLE');
    await expectArrived('later');
  });

  it('applies each row once although its node dies and restarts', async () => {
    await c.client(1).end();
    await whileWritten(async () => {
      await getsOn();
      await c.cluster.dev('kill', '1');
      await getsOn();
      await c.cluster.dev('start', '1');
      await waitFor('node 1 is back', () => isReady(c.cluster, 1), { timeoutMs: 120_000 });
      await getsOn();
    });
  });

  it('drops the slot with the subscription', async () => {
    await c.on(3, 'DROP SUBSCRIPTION moved');
    await c.on(3, 'DROP SUBSCRIPTION IF EXISTS moved');
    expect([await slots(), await enabled()]).toEqual([[], []]);
    await c.expectSame();
  });

  it('enables a subscription in a transaction block, as pg_subscription shows', async () => {
    await publisher.query('CREATE TABLE late (n int); CREATE PUBLICATION late FOR TABLE late');
    await publisher.query(`SELECT pg_create_logical_replication_slot('late', 'pgoutput')`);
    await c.run('CREATE TABLE late (n int)');
    await c.run(`CREATE SUBSCRIPTION late CONNECTION '${conninfo}' PUBLICATION late WITH (connect = false)`);
    const shown = 'SELECT subname, s.subenabled FROM pg_subscription s';
    await c.client(2).query('BEGIN; ALTER SUBSCRIPTION late ENABLE; ROLLBACK');
    expect((await c.client(2).query(shown)).rows).toEqual([{ subname: 'late', subenabled: false }]);
    await c.on(2, 'SELECT 1', 'ALTER SUBSCRIPTION late ENABLE');
    await expect.poll(enabled, PATIENCE).toEqual(['(late,t)']);
    expect((await c.client(3).query(`${shown} WHERE subenabled`)).rows).toEqual([
      { subname: 'late', subenabled: true },
    ]);
    await c.on(3, 'ALTER SUBSCRIPTION late REFRESH PUBLICATION WITH (copy_data = false)');
    await publisher.query('INSERT INTO late VALUES (1)');
    await expectArrived('late');
    await c.on(3, 'DROP SUBSCRIPTION late');
    await c.expectSame();
  });
});

describe("a subscription's state", () => {
  it('belongs to the local table, whose key finds the rows', async () => {
    const [server, c] = await Promise.all([startPostgres(), Fixture.start({ asSuperuser: true, nodes: 2 })]);
    try {
      const table = 'CREATE TABLE t (id int PRIMARY KEY, v text)';
      const publisher = await server.connect();
      await publisher.query(`${table}; ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 'a'), (2, 'b');
        CREATE PUBLICATION p FOR TABLE t`);
      const conninfo = `host=127.0.0.1 port=${server.port} user=postgres`;
      await c.each(table, `CREATE SUBSCRIPTION s CONNECTION '${conninfo}' PUBLICATION p`);
      const expectRows = (...rows: string[]): Promise<void> =>
        expect.poll(async () => (await c.rows('SELECT id || v FROM t ORDER BY id')).flat(), PATIENCE).toEqual(rows);
      await expectRows('1a', '2b');

      await c.each('DROP TABLE t', table, 'ALTER SUBSCRIPTION s REFRESH PUBLICATION');
      await expectRows('1a', '2b');

      await c.run('ALTER TABLE t RENAME TO away');
      await publisher.query(`INSERT INTO t VALUES (3, 'c')`);
      await expect.poll(() => c.cluster.log(1, 'proxy'), PATIENCE).toMatch(/has failed: .*public.+t.+ does not exist/);
      await c.run('ALTER TABLE away RENAME TO t');
      await expectRows('1a', '2b', '3c');

      await c.run(`UPDATE t SET v = 'mine'`);
      await publisher.query(`DELETE FROM t WHERE id = 1; UPDATE t SET v = 'd' WHERE id = 2`);
      await expectRows('2d', '3mine');
    } finally {
      await Promise.all([c.stop(), server.stop()]);
    }
  });
});
