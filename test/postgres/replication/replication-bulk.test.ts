import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installedBin } from '../../support/postgres.ts';
import { ReplicationPair } from './replication-pair.ts';

const versions = [
  { name: '15', bin: installedBin },
  { name: '18', bin: undefined },
].filter(({ name, bin }) => name === '18' || bin !== undefined);

const MB = 1 << 20;

describe.each(versions)('replay of large transactions, PostgreSQL $name', ({ name, bin }) => {
  let pair: ReplicationPair;
  beforeAll(async () => {
    pair = await ReplicationPair.start({ originBin: bin, targetBin: bin });
    await pair.both(`CREATE TABLE big (id int PRIMARY KEY, a int, v text);
      CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent SELECT g FROM generate_series(0, 99) g;
      CREATE TABLE child (id int PRIMARY KEY, p int REFERENCES parent, note text)`);
  });
  afterAll(() => pair.stop());

  /** Compares the table on both servers by row count and hash sum, which is faster than by rows. Returns the count. */
  async function expectSame(table: string): Promise<number> {
    const sql = `SELECT count(*)::int AS n, sum(hashtextextended(t::text, 0))::text AS hash FROM ${table} t`;
    const [a, b] = await Promise.all([pair.a, pair.b].map((c) => c.query<{ n: number; hash: string }>(sql)));
    expect(b.rows).toEqual(a.rows);
    return a.rows[0].n;
  }

  /** Replays and commits the statements, logs the speed, and checks the peak growth of memory. */
  async function measure(what: string, ...statements: string[]): Promise<void> {
    const gid = await pair.prepare(statements);
    const source = await pair.decoded(gid);
    const { memory, disk } = pair.spool.usage;
    const before = process.memoryUsage().rss;
    let most = before;
    const timer = setInterval(() => (most = Math.max(most, process.memoryUsage().rss)), 20);
    const cpu = process.cpuUsage();
    const begun = performance.now();
    const result = await pair.session.apply(gid, source);
    const seconds = (performance.now() - begun) / 1000;
    clearInterval(timer);
    const used = process.cpuUsage(cpu);
    if (result.type !== 'prepared') throw result.error;
    await pair.commit(gid);
    const size = (memory + disk) / MB;
    const growth = (most - before) / MB;
    const own = (used.user + used.system) / 1e6;
    console.log(
      `${name} ${what}: ${result.rows} rows, ${size.toFixed(0)} MB in ${seconds.toFixed(1)} s (${(size / seconds).toFixed(0)} MB/s, ${(result.rows / seconds / 1000).toFixed(0)} k rows/s), own CPU ${own.toFixed(1)} s, RSS +${growth.toFixed(0)} MB`,
    );
    // The limit allows for uncollected garbage, but is too low for a whole transaction of 200 MB.
    expect(growth).toBeLessThan(180);
  }

  it('keeps memory bounded for 200 MB of inserts, for updates and deletes', async () => {
    // Use the full size only once, because the proxy's memory use does not depend on the server version.
    const rows = bin === undefined ? 900_000 : 100_000;
    await measure('insert', `INSERT INTO big SELECT g, g, repeat(md5(g::text), 6) FROM generate_series(1, ${rows}) g`);
    expect(await expectSame('big')).toBe(rows);
    await measure('update', 'UPDATE big SET a = a + 1 WHERE id <= 100000');
    await measure('delete', 'DELETE FROM big WHERE id <= 50000');
    expect(await expectSame('big')).toBe(rows - 50_000);
  });

  it('checks a large child’s keys once each', async () => {
    await measure('children', `INSERT INTO child SELECT g, g % 100, 'x' FROM generate_series(1, 100000) g`);
    await measure('children updated', `UPDATE child SET note = 'y'`);
    await expectSame('child');
  });

  // This test would take hours if replay searched for all missing parents after each row.
  it('accepts children that come before their parents, and that a TRUNCATE removes', async () => {
    await pair.both(`CREATE TABLE late (id int PRIMARY KEY);
      CREATE TABLE early (id int PRIMARY KEY REFERENCES late DEFERRABLE INITIALLY DEFERRED)`);
    const fill = (table: string) => `INSERT INTO ${table} SELECT generate_series(1, 15000)`;
    await measure('gone', fill('late'), fill('early'), 'SET CONSTRAINTS ALL IMMEDIATE', 'TRUNCATE late, early');
    await measure('children first', fill('early'), fill('late'));
    expect(await expectSame('early')).toBe(15_000);
  });

  it('changes many rows that had no parent before their foreign key was made', async () => {
    await pair.both(`CREATE TABLE orphan (id int PRIMARY KEY, p int, n int);
      INSERT INTO orphan SELECT g, g % 200, 0 FROM generate_series(1, 20000) g;
      ALTER TABLE orphan ADD FOREIGN KEY (p) REFERENCES parent NOT VALID`);
    await measure('orphans', 'UPDATE orphan SET n = 1');
    expect(await expectSame('orphan')).toBe(20_000);
  });

  it('accepts rows without a parent from a function that switches the checks off', async () => {
    await pair.both(`CREATE FUNCTION unchecked() RETURNS void LANGUAGE sql SET session_replication_role = replica
      AS 'INSERT INTO child VALUES (-1, -1)'`);
    await measure('unchecked', 'SELECT unchecked()');
    await pair.both('DROP FUNCTION unchecked');
    await expectSame('child');
  });

  it('undoes a rolled-back subtransaction of a large transaction that is already being decoded', async () => {
    const change = (from: number, text: string) =>
      `INSERT INTO big SELECT g, 0, repeat('${text}', 500) FROM generate_series(${from}, ${from + 39_999}) g`;
    await measure(
      'savepoints',
      ...['DELETE FROM big', change(1, 'a'), 'SAVEPOINT s', change(100_001, 'b'), 'ROLLBACK TO s'],
      ...[change(200_001, 'c'), 'SAVEPOINT t', `UPDATE big SET a = 1 WHERE id < 1000`, 'RELEASE t'],
    );
    expect(await expectSame('big')).toBe(80_000);
  });

  it('knows a table that was described only in a large transaction that bypassed the proxy', async () => {
    await pair.both('CREATE TABLE met (id int PRIMARY KEY, v text)');
    await pair.a.query(`INSERT INTO met SELECT g, repeat('x', 500) FROM generate_series(1, 50000) g`);
    await measure('after it', `INSERT INTO met VALUES (0, 'y')`);
    expect((await pair.b.query('SELECT * FROM met')).rows).toEqual([{ id: 0, v: 'y' }]);
    await expect.poll(() => pair.bypasses).toContainEqual(['public.met']);
  });

  // This test would take minutes if replay searched for the rows one by one.
  it('changes rows without a key in time proportional to their number', async () => {
    await pair.both(`CREATE TABLE loose (id int, p point, j json, f float8, t text); ALTER TABLE loose REPLICA IDENTITY FULL;
      CREATE TABLE indexed (id int, p point); CREATE INDEX ON indexed (id); ALTER TABLE indexed REPLICA IDENTITY FULL`);
    await measure(
      'fill',
      `INSERT INTO loose SELECT g / 2, point(g / 2, 1), CASE WHEN g % 3 > 0 THEN '{"a": 1}'::json END, 'NaN', NULLIF(repeat('"\,{} ', g % 4), '')
        FROM generate_series(1, 40000) g`,
      `INSERT INTO indexed SELECT NULLIF(g % 1000, 0), point(g, g) FROM generate_series(1, 40000) g`,
    );
    await measure('deleted without a key', 'DELETE FROM loose WHERE id % 2 = 0', 'DELETE FROM indexed WHERE id < 500');
    // Rows take the former values of other rows, change twice, are inserted again, or are finally deleted.
    await measure(
      'updated without a key',
      `UPDATE loose SET id = id + 2, p = point(id + 2, 1)`,
      `UPDATE loose SET id = id - 1, t = NULL WHERE id < 9000`,
      `INSERT INTO loose SELECT g, NULL, NULL, -0.0, '' FROM generate_series(1, 3000) g`,
      `DELETE FROM loose WHERE id < 100 OR f = 0 AND id % 2 = 0`,
      `UPDATE indexed SET p = NULL WHERE id IS NULL OR id > 900`,
    );
    expect(await expectSame('loose')).toBeGreaterThan(0);
    expect(await expectSame('indexed')).toBeGreaterThan(0);
  });

  it('changes rows without a key that have large values, generated columns and an identity', async () => {
    await pair.both(`CREATE TABLE heavy (twice int GENERATED ALWAYS AS (2 * n) STORED, n int, large text, id int GENERATED ALWAYS AS IDENTITY);
      ALTER TABLE heavy ALTER large SET STORAGE EXTERNAL, REPLICA IDENTITY FULL`);
    await measure(
      'fill',
      `INSERT INTO heavy (n, large) SELECT NULLIF(g % 7, 0), repeat(md5(g::text), 200 * (g % 2)) FROM generate_series(1, 200) g`,
    );
    await measure(
      'heavy',
      'UPDATE heavy SET n = n + 1',
      `INSERT INTO heavy (n, large) SELECT n, large FROM heavy WHERE id < 90`,
      'UPDATE heavy SET n = n + 1 WHERE id % 3 > 0',
      'DELETE FROM heavy WHERE id % 5 = 0',
      'UPDATE heavy SET id = DEFAULT WHERE id < 30',
    );
    expect(await expectSame('heavy')).toBe(232);
  });

  it.each(['varchar(9)', 'numeric', 'int[]', 'uuid'])('deletes many rows by a key of type %s', async (type) => {
    const key = { 'int[]': 'ARRAY[g]', uuid: 'md5(g::text)::uuid' }[type] ?? 'g';
    await pair.both(`DROP TABLE IF EXISTS typed; CREATE TABLE typed (n int, id ${type} PRIMARY KEY)`);
    await measure('fill', `INSERT INTO typed SELECT g, ${key} FROM generate_series(1, 2000) g`);
    await measure(type, 'DELETE FROM typed WHERE n % 4 > 0');
    expect(await expectSame('typed')).toBe(500);
  });

  // This test would take minutes if replay kept the plan that was made for the small table.
  it('finds rows by their key even though the table was still small at the first lookup', async () => {
    await pair.both('CREATE TABLE grown (id int PRIMARY KEY, n int); INSERT INTO grown VALUES (1, 0), (2, 0)');
    await pair.b.query('ANALYZE grown');
    await measure('few', 'INSERT INTO grown SELECT g, 0 FROM generate_series(3, 40) g', 'UPDATE grown SET n = 1');
    await measure('growth', 'INSERT INTO grown SELECT g, 0 FROM generate_series(41, 150000) g');
    await measure('many', 'UPDATE grown SET n = 2');
    expect(await expectSame('grown')).toBe(150_000);
  });

  // This test would take many minutes with a plan that compares every row with every change.
  it('finds rows after a VACUUM during their load has recorded the table as empty', async () => {
    const tables = ['vacuumed', 'vacuumed_keyless'];
    await pair.both(`CREATE TABLE vacuumed (id int PRIMARY KEY, n int) WITH (autovacuum_enabled = off);
      CREATE TABLE vacuumed_keyless (id int, n int) WITH (autovacuum_enabled = off);
      ALTER TABLE vacuumed_keyless REPLICA IDENTITY FULL`);
    const gid = await pair.prepare(tables.map((t) => `INSERT INTO ${t} SELECT g, 0 FROM generate_series(1, 80000) g`));
    expect(await pair.session.apply(gid, await pair.decoded(gid))).toMatchObject({ type: 'prepared' });
    await pair.b.query(`VACUUM ${tables.join()}`);
    await pair.commit(gid);
    const { rows } = await pair.b.query('SELECT reltuples FROM pg_class WHERE relname = ANY ($1)', [tables]);
    expect(rows).toEqual([{ reltuples: 0 }, { reltuples: 0 }]);
    for (const table of tables) {
      await measure(table, `UPDATE ${table} SET n = 1`, `DELETE FROM ${table} WHERE id % 2 = 0`);
      expect(await expectSame(table)).toBe(40_000);
    }
  });

  it('changes rows of as many columns as a table may have, with and without a key', async () => {
    const columns = Array.from({ length: 1599 }, (_, i) => `c${i} int`).join();
    await pair.both(`CREATE TABLE broad (id int PRIMARY KEY, ${columns}); CREATE TABLE keyless_broad (id int, ${columns});
      ALTER TABLE keyless_broad REPLICA IDENTITY FULL`);
    for (const table of ['broad', 'keyless_broad']) {
      await measure(
        'broad',
        `INSERT INTO ${table} SELECT g, g FROM generate_series(1, 40) g`,
        `UPDATE ${table} SET c1 = 1`,
      );
      expect(await expectSame(table)).toBe(40);
    }
  });

  it('changes keys that move from row to row, and rows that change twice', async () => {
    await pair.both('CREATE TABLE wander (id int PRIMARY KEY, u int UNIQUE, v text, tags text[])');
    await measure(
      'fill',
      `INSERT INTO wander SELECT g, g, 'v', ARRAY['a', NULL, '"'] FROM generate_series(10000, 1, -1) g`,
    );
    await measure(
      'wander',
      'UPDATE wander SET u = u + 1',
      `UPDATE wander SET v = v || id, tags = tags || '{}' WHERE id % 2 = 0`,
      'UPDATE wander SET id = -id WHERE id < 1000',
      `UPDATE wander SET v = NULL WHERE id < 500`,
    );
    await expectSame('wander');
  });

  it('carries values of many megabytes, and what COPY has to escape', async () => {
    await measure(
      'large values',
      `INSERT INTO big SELECT -g, g, repeat(E'\\\\\\t\\n\\r\\b\\x01é', 2000000) FROM generate_series(1, 6) g`,
    );
    await measure(
      'escapes',
      `INSERT INTO big SELECT 1000000 + g, NULLIF(g % 3, 0), CASE g % 5 WHEN 0 THEN NULL WHEN 1 THEN '' WHEN 2 THEN '\\N' WHEN 3 THEN '\\.' ELSE E'a\\tb\\\\c\\nd' END FROM generate_series(1, 50000) g`,
    );
    await expectSame('big');
  });
});
