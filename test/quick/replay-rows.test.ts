import { beforeAll, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

/** Returns an SQL expression for about `n` times 32 bytes of incompressible text. */
const noise = (n: number, seed = '') =>
  `(SELECT string_agg(md5(i::text || '${seed}'), '' ORDER BY i) FROM generate_series(1, ${n}) i)`;

const one = (table: string, where: string) => `ctid = (SELECT min(ctid) FROM ${table} WHERE ${where})`;

describe('replay of rows', () => {
  const c = useDatabase({ asSuperuser: true });
  let major: number;

  beforeAll(async () => {
    const [[version]] = (await c.rows(`SELECT current_setting('server_version_num')::int / 10000`)) as [[string]];
    major = Number(version);
  });

  const rows = async (sql: string): Promise<string[]> => (await c.rows(sql)).map((row) => row.join('|'));

  it('distinguishes NULL, empty values and duplicate rows in a table without a key', async () => {
    await c.run('CREATE TABLE bag (a int, b text, j json, p point)');
    await c.run(
      `INSERT INTO bag SELECT 1, 'x', '{"a": 1}', '(1,2)' FROM generate_series(1, 1000)`,
      `INSERT INTO bag VALUES (1, '', NULL, NULL), (1, NULL, NULL, NULL), (NULL, NULL, NULL, NULL), (NULL, NULL, NULL, NULL)`,
      `INSERT INTO bag VALUES (1, 'x', '{"a":1}', '(1,2)')`,
    );
    await c.expectSame();
    await c.run(`DELETE FROM bag WHERE ${one('bag', `b = 'x'`)}`);
    await c.run(`DELETE FROM bag WHERE ${one('bag', 'a IS NULL')}`);
    await c.run(`UPDATE bag SET b = 'one' WHERE ${one('bag', `b = 'x'`)}`);
    await c.run(`UPDATE bag SET b = 'ten' WHERE ctid IN (SELECT ctid FROM bag WHERE b = 'x' LIMIT 10)`);
    await c.run(`UPDATE bag SET b = NULL WHERE b = ''`);
    await c.expectSame();
    expect(await rows('SELECT a, b, count(*) FROM bag GROUP BY 1, 2 ORDER BY 1, 2')).toEqual([
      '1|one|1',
      '1|ten|10',
      '1|x|989',
      '1||2',
      '||1',
    ]);
    await c.run(`UPDATE bag SET a = a + 1, b = b || '!' WHERE b = 'x'`);
    await c.run('DELETE FROM bag WHERE a = 2');
    await c.run('DELETE FROM bag WHERE a IS NULL');
    await c.expectSame();
    expect(await rows('SELECT count(*) FROM bag')).toEqual(['13']);
  });

  it('finds a row without a key by its text if its stored bytes differ between nodes', async () => {
    await c.run(
      'CREATE TABLE arrays (a int[], v int)',
      `INSERT INTO arrays VALUES ('{1,NULL}'), ('{2,NULL}'), ('{3,NULL}')`,
    );
    // Only on the origin does the updated array keep its null bitmap.
    await c.on(1, 'UPDATE arrays SET a[2] = 5');
    await c.on(2, 'DELETE FROM arrays WHERE a[1] = 1');
    await c.on(3, 'UPDATE arrays SET v = 1 WHERE a[1] = 2');
    await c.expectSame();
    expect(await rows('SELECT * FROM arrays ORDER BY a')).toEqual(['{2,5}|1', '{3,5}|']);
  });

  it('uses the index that the user chose as replica identity', async () => {
    await c.run(
      'CREATE TABLE chosen (a int NOT NULL, b text NOT NULL, v text, PRIMARY KEY (a))',
      'CREATE UNIQUE INDEX chosen_b ON chosen (b, a)',
      'ALTER TABLE chosen REPLICA IDENTITY USING INDEX chosen_b',
      `INSERT INTO chosen VALUES (1, 'x', 'v'), (2, 'y', NULL), (3, 'z', '')`,
    );
    await c.each(
      `UPDATE chosen SET v = 'w' WHERE a = 1`,
      `UPDATE chosen SET b = 'yy' WHERE a = 2`,
      `UPDATE chosen SET a = 30 WHERE a = 3`,
      'DELETE FROM chosen WHERE a = 1',
    );
    await c.expectSame();
    expect(await rows('SELECT * FROM chosen ORDER BY a')).toEqual(['2|yy|', '30|z|']);
    await c.run('ALTER TABLE chosen REPLICA IDENTITY FULL');
    await c.each(`UPDATE chosen SET v = 'full'`, 'DELETE FROM chosen WHERE a = 2');
    await c.expectSame();
  });

  it('changes keys, composite and deferrable ones too', async () => {
    await c.each(
      'CREATE TABLE composite (a int, b text, c date, v int, PRIMARY KEY (c, a, b))',
      'CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE INITIALLY DEFERRED, v text)',
      'CREATE TABLE keyed (id int PRIMARY KEY, v text)',
      `INSERT INTO composite SELECT i, 'b' || i, date '2024-01-01' + i, i FROM generate_series(1, 20) i`,
      `INSERT INTO deferred SELECT i, 'v' || i FROM generate_series(1, 10) i`,
      `INSERT INTO keyed SELECT i, 'v' || i FROM generate_series(1, 10) i`,
    );
    await c.each(
      `UPDATE composite SET b = b || 'x', v = 0 WHERE a <= 3`,
      'UPDATE composite SET c = c + 100',
      'DELETE FROM composite WHERE a = 20',
      'UPDATE deferred SET id = 11 - id',
      'UPDATE keyed SET id = -id',
    );
    await c.expectSame();
    await c.run(
      'UPDATE keyed SET id = 100 WHERE id = -1',
      'UPDATE keyed SET id = -1 WHERE id = -2',
      'UPDATE keyed SET id = -2 WHERE id = 100',
    );
    await c.run('UPDATE deferred SET id = id + 1', `DELETE FROM deferred WHERE id = 5`);
    await c.expectSame();
    expect(await rows('SELECT * FROM keyed WHERE id > -3 ORDER BY id')).toEqual(['-2|v1', '-1|v2']);
    const refused = await c.refusal(2, 'UPDATE deferred SET id = 3 WHERE id = 4');
    expect(refused?.code).toBe('23505');
    await c.expectSame();
  });

  it('checks a deferred foreign key whose tables are renamed or dropped before its parent comes', async () => {
    await c.run(
      'CREATE TABLE above (id int PRIMARY KEY)',
      'CREATE TABLE below (f int REFERENCES above INITIALLY DEFERRED)',
    );
    await c.run(
      'INSERT INTO below VALUES (1)',
      'ALTER TABLE above RENAME TO over',
      'ALTER TABLE below RENAME f TO g',
      'ALTER TABLE below RENAME TO beneath',
      'INSERT INTO over VALUES (1)',
    );
    await c.run('INSERT INTO beneath VALUES (2)', 'DROP TABLE over CASCADE');
    await c.expectSame();
    expect(await rows('SELECT * FROM beneath ORDER BY g')).toEqual(['1', '2']);
  });

  it('follows rows between partitions whose columns are in a different order', async () => {
    await c.each(
      'CREATE TABLE parted (id int, gone text, k int, v text, PRIMARY KEY (id, k)) PARTITION BY LIST (k)',
      'ALTER TABLE parted DROP COLUMN gone',
      'CREATE TABLE parted_1 PARTITION OF parted FOR VALUES IN (1)',
      'CREATE TABLE parted_2 PARTITION OF parted FOR VALUES IN (2) PARTITION BY RANGE (id)',
      'CREATE TABLE parted_2_low (x int, v text, k int NOT NULL, id int NOT NULL)',
      'ALTER TABLE parted_2_low DROP COLUMN x',
      'ALTER TABLE parted_2 ATTACH PARTITION parted_2_low FOR VALUES FROM (0) TO (100)',
      'CREATE TABLE parted_rest PARTITION OF parted DEFAULT',
      'CREATE TABLE parted_bag (k int, v text) PARTITION BY HASH (k)',
      'CREATE TABLE parted_bag_0 PARTITION OF parted_bag FOR VALUES WITH (MODULUS 2, REMAINDER 0)',
      'CREATE TABLE parted_bag_1 (v text, k int)',
      'ALTER TABLE parted_bag ATTACH PARTITION parted_bag_1 FOR VALUES WITH (MODULUS 2, REMAINDER 1)',
      `INSERT INTO parted SELECT i, i % 3 + 1, 'v' || i FROM generate_series(1, 30) i`,
      `INSERT INTO parted_bag SELECT i % 5, 'v' FROM generate_series(1, 30) i`,
    );
    await c.expectSame();
    await c.each(
      'UPDATE parted SET k = 2 WHERE id < 10',
      `UPDATE parted SET v = 'w', k = k % 3 + 1 WHERE id > 20`,
      'UPDATE parted_2_low SET id = id + 50',
      'UPDATE parted_bag SET k = k + 1',
      `UPDATE parted_bag SET v = 'w' WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM parted_bag LIMIT 7)`,
      'DELETE FROM parted_bag WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM parted_bag LIMIT 5)',
    );
    await c.expectSame();
    await c.each(
      'TRUNCATE parted_1',
      'ALTER TABLE parted DETACH PARTITION parted_rest',
      'DELETE FROM parted WHERE k = 2',
    );
    await c.each('TRUNCATE parted, parted_bag', `INSERT INTO parted VALUES (9, 2, 'after')`, 'DROP TABLE parted_bag');
    await c.expectSame();
    expect(await rows('SELECT * FROM parted')).toEqual(['9|2|after']);
  });

  it('distinguishes a table from those that inherit from it', async () => {
    await c.each(
      'CREATE TABLE ancestor (id int PRIMARY KEY, v text)',
      'CREATE TABLE heir (w text, PRIMARY KEY (id)) INHERITS (ancestor)',
      'CREATE TABLE bag_ancestor (v text)',
      'CREATE TABLE bag_heir (w text) INHERITS (bag_ancestor)',
      `INSERT INTO ancestor VALUES (1, 'a'), (2, 'b'), (3, 'a')`,
      `INSERT INTO heir VALUES (1, 'a', 'w'), (2, 'b', 'w'), (4, 'a', 'w')`,
      `INSERT INTO bag_ancestor VALUES ('a'), ('a')`,
      `INSERT INTO bag_heir VALUES ('a', NULL), ('a', NULL)`,
    );
    await c.each(
      `UPDATE ONLY ancestor SET v = 'only' WHERE id = 1`,
      `UPDATE heir SET v = 'heir' WHERE id = 2`,
      `UPDATE ancestor SET v = 'both' WHERE id > 2`,
      'DELETE FROM ONLY ancestor WHERE id = 2',
      `UPDATE ONLY bag_ancestor SET v = 'b' WHERE ${one('ONLY bag_ancestor', 'true')}`,
      `DELETE FROM bag_heir WHERE ${one('bag_heir', 'true')}`,
      `DELETE FROM bag_ancestor WHERE v = 'a' AND tableoid = 'bag_ancestor'::regclass`,
    );
    await c.expectSame();
    expect(await rows('SELECT id, v FROM ancestor ORDER BY 1, 2')).toEqual([
      '1|a',
      '1|only',
      '2|heir',
      '3|both',
      '4|both',
    ]);
    await c.each('TRUNCATE ONLY ancestor');
    await c.expectSame();
    expect(await rows('SELECT id FROM ancestor ORDER BY id')).toEqual(['1', '2', '4']);
  });

  it('leaves large values alone that an update did not touch', async () => {
    await c.each(
      'CREATE TABLE toast (id int PRIMARY KEY, v text, big text, big2 bytea)',
      'CREATE TABLE toast_key (k text PRIMARY KEY, v text, big text)',
      'ALTER TABLE toast_key ALTER k SET STORAGE EXTERNAL',
      'CREATE TABLE toast_bag (a int, big text)',
      `INSERT INTO toast VALUES (1, 'a', ${noise(10_000)}, ${noise(500)}::bytea), (2, 'b', NULL, ${noise(500)}::bytea)`,
      `INSERT INTO toast_key VALUES (repeat('k', 2500), 'a', ${noise(500)}), (repeat('k', 2501), 'a', NULL)`,
      `INSERT INTO toast_bag VALUES (1, ${noise(500)}), (1, ${noise(500)}), (1, ${noise(500, 'other')})`,
    );
    await c.each(
      `UPDATE toast SET v = 'c'`,
      `UPDATE toast SET big = big || 'x', v = 'd' WHERE id = 1`,
      'UPDATE toast SET big = NULL WHERE id = 2',
      'UPDATE toast SET big2 = big2',
      `UPDATE toast_key SET v = 'b' WHERE length(k) = 2500`,
      `UPDATE toast_key SET k = repeat('l', 2500) WHERE length(k) = 2501`,
      `UPDATE toast_bag SET a = 2 WHERE ${one('toast_bag', 'true')}`,
      `UPDATE toast_bag SET big = big || 'y' WHERE ${one('toast_bag', 'a = 1')}`,
    );
    await c.expectSame();
    await c.run(
      `UPDATE toast_key SET k = repeat('m', 2500), v = 'z' WHERE big IS NOT NULL`,
      'UPDATE toast SET id = id + 5',
    );
    await c.run(
      'DELETE FROM toast_bag WHERE a = 2',
      `DELETE FROM toast_key WHERE v = 'z'`,
      'DELETE FROM toast WHERE id = 6',
    );
    await c.expectSame();
    expect(await rows('SELECT count(*) FROM toast UNION ALL SELECT count(*) FROM toast_key')).toEqual(['1', '1']);
  });

  it('lets each server compute generated columns', async () => {
    await c.each(
      'CREATE TABLE generated (id int PRIMARY KEY, s int GENERATED ALWAYS AS (a * 2) STORED, a int, z text)',
      'CREATE TABLE generated_bag (s text GENERATED ALWAYS AS (a::text || b) STORED, a int, b text)',
      `INSERT INTO generated (id, a, z) VALUES (1, 1, 'z'), (2, 2, NULL)`,
      `INSERT INTO generated_bag (a, b) VALUES (1, 'x'), (1, 'x'), (NULL, 'x'), (2, 'y')`,
    );
    await c.each(
      'UPDATE generated SET a = a + 10',
      'DELETE FROM generated WHERE id = 2',
      `UPDATE generated_bag SET a = 5 WHERE a = 2`,
      `DELETE FROM generated_bag WHERE ${one('generated_bag', 'a = 1')}`,
      `UPDATE generated_bag SET b = 'n' WHERE a IS NULL`,
    );
    await c.expectSame();
    expect(await rows('SELECT * FROM generated_bag ORDER BY a')).toEqual(['1x|1|x', '5y|5|y', '||n']);
  });

  it('finds the one row whose key has a generated column', async () => {
    await c.run(
      'CREATE TABLE slugs (tenant int, name text, slug text GENERATED ALWAYS AS (lower(name)) STORED, v int, PRIMARY KEY (tenant, slug))',
      `INSERT INTO slugs (tenant, name) VALUES (1, 'A'), (1, 'B'), (1, 'C'), (2, 'A')`,
    );
    await c.on(1, `DELETE FROM slugs WHERE tenant = 1 AND slug = 'a'`);
    await c.on(2, `UPDATE slugs SET v = 1 WHERE tenant = 1 AND slug = 'b'`);
    await c.on(3, `UPDATE slugs SET name = 'D' WHERE tenant = 1 AND slug = 'c'`);
    await c.expectSame();
    expect(await rows('SELECT * FROM slugs ORDER BY tenant, slug')).toEqual(['1|B|b|1', '1|D|d|', '2|A|a|']);
  });

  it('leaves virtual columns alone', async ({ skip }) => {
    if (major < 18) skip();
    await c.each(
      'CREATE TABLE virtual (v int GENERATED ALWAYS AS (a * 3) VIRTUAL, id int PRIMARY KEY, a int)',
      'CREATE TABLE virtual_unique (id int NOT NULL UNIQUE, a int, v int GENERATED ALWAYS AS (a * 3))',
      'INSERT INTO virtual (id, a) SELECT i, i FROM generate_series(1, 40) i',
      'INSERT INTO virtual_unique (id, a) SELECT i, i FROM generate_series(1, 40) i',
      'UPDATE virtual SET a = 0 WHERE id < 5',
      'UPDATE virtual_unique SET a = 0, id = id + 100 WHERE id < 5',
      'DELETE FROM virtual WHERE v = 15',
      'DELETE FROM virtual_unique WHERE v = 15',
    );
    await c.expectSame();
    expect(await rows('SELECT sum(v) FROM virtual UNION ALL SELECT sum(v) FROM virtual_unique')).toEqual([
      '2415',
      '2415',
    ]);
  });

  it('writes identity columns, including GENERATED ALWAYS', async () => {
    await c.each(
      'CREATE TABLE always_key (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, v text)',
      'CREATE TABLE always_value (k int PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY, v text, big text)',
      'CREATE TABLE always_only (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY)',
      'CREATE TABLE always_bag (n int GENERATED ALWAYS AS IDENTITY, v text)',
      'CREATE TABLE by_default (id bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, v text)',
      `INSERT INTO always_key (v) VALUES ('a'), ('b')`,
      `INSERT INTO always_value (k, v, big) SELECT g, 'v', ${noise(500)} FROM generate_series(1, 3) g`,
      'INSERT INTO always_only DEFAULT VALUES',
      `INSERT INTO always_bag (v) VALUES ('a'), ('a'), ('b')`,
      `INSERT INTO by_default (v) VALUES ('a'), ('b')`,
      `INSERT INTO by_default VALUES (1000000, 'mine')`,
      `INSERT INTO always_key OVERRIDING SYSTEM VALUE VALUES (1000000, 'mine')`,
    );
    await c.expectSame();
    await c.each(
      `UPDATE always_key SET v = 'c' WHERE v = 'a'`,
      `UPDATE always_key SET id = DEFAULT WHERE v = 'b'`,
      `UPDATE always_value SET v = 'w' WHERE k = 1`,
      `UPDATE always_value SET n = DEFAULT, v = 'x' WHERE k = 2`,
      'UPDATE always_value SET k = 30, n = DEFAULT WHERE k = 3',
      'UPDATE always_only SET id = DEFAULT',
      `UPDATE always_bag SET n = DEFAULT WHERE v = 'b'`,
      `UPDATE always_bag SET v = 'c' WHERE ${one('always_bag', `v = 'a'`)}`,
      'UPDATE by_default SET id = DEFAULT',
      'UPDATE by_default SET id = id + 1000000',
      'DELETE FROM always_value WHERE k = 30',
    );
    await c.expectSame();
  });

  it('hands out serial values on all nodes at once, none of them twice', async () => {
    await c.each(
      'CREATE TABLE ticket (id serial PRIMARY KEY, big bigserial UNIQUE, small int GENERATED ALWAYS AS IDENTITY UNIQUE, node int)',
    );
    await Promise.all(
      c.clients.map(async (client, node) => {
        for (let i = 0; i < 40; i++) await client.query(`INSERT INTO ticket (node) VALUES (${node}), (${node})`);
      }),
    );
    await c.expectSame();
    expect(await rows('SELECT count(*), count(DISTINCT id), count(DISTINCT big) FROM ticket')).toEqual(['240|240|240']);
  });

  it('does not repeat the work of ENABLE ALWAYS triggers and rules', async () => {
    await c.each(
      'CREATE TABLE watched (id int PRIMARY KEY)',
      'CREATE TABLE seen (what text)',
      `CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO seen VALUES (tg_name); RETURN NULL; END $$`,
      'CREATE TRIGGER always AFTER INSERT ON watched FOR EACH ROW EXECUTE FUNCTION see()',
      'CREATE TRIGGER never AFTER INSERT ON watched FOR EACH ROW EXECUTE FUNCTION see()',
      `CREATE RULE also AS ON INSERT TO watched DO ALSO INSERT INTO seen VALUES ('rule')`,
      'ALTER TABLE watched ENABLE ALWAYS TRIGGER always, ENABLE REPLICA TRIGGER never, ENABLE ALWAYS RULE also',
      'INSERT INTO watched VALUES (1)',
      'INSERT INTO watched VALUES (2)',
    );
    expect(await rows('SELECT what, count(*) FROM seen GROUP BY 1 ORDER BY 1')).toEqual(['always|2', 'rule|2']);
    await c.expectSame();
  });

  it('fills new tables while other nodes create theirs', async () => {
    const made = c.clients.map(async (_, node) => {
      for (let i = 0; i < 6; i++) {
        const name = `made_${node}_${i}`;
        await c.on(node + 1, `CREATE TABLE ${name} (id int PRIMARY KEY)`, `INSERT INTO ${name} VALUES (${i})`);
      }
    });
    await Promise.all(made);
    expect(await rows(`SELECT count(*) FROM pg_tables WHERE tablename ~ '^made_\\d'`)).toEqual(['18']);
    await c.expectSame();
  });

  it('accepts rows whose foreign keys were not enforced on the origin', async () => {
    await c.each(
      'CREATE TABLE parents (id int PRIMARY KEY)',
      'CREATE TABLE children (id int PRIMARY KEY, parent int REFERENCES parents)',
      'ALTER TABLE children DISABLE TRIGGER ALL',
      'INSERT INTO children VALUES (1, 1)',
      'ALTER TABLE children ENABLE TRIGGER ALL',
    );
    await c.run('SET LOCAL session_replication_role = replica', 'INSERT INTO children VALUES (2, 2)');
    await c.run(
      'SET LOCAL session_replication_role = replica',
      'INSERT INTO children VALUES (5, 5)',
      'SET LOCAL session_replication_role = DEFAULT',
      'INSERT INTO parents VALUES (6)',
      'INSERT INTO children VALUES (6, 6)',
    );
    await c.run(`
      SET session_replication_role = replica; INSERT INTO children VALUES (7, 7);
      SET session_replication_role = DEFAULT; INSERT INTO children VALUES (8, 6)`);
    expect((await c.refusal(1, 'INSERT INTO children VALUES (3, 3)'))?.code).toBe('23503');
  });

  it('accepts rows whose tables the same transaction renames and drops', async () => {
    await c.run(
      'INSERT INTO parents VALUES (4)',
      'INSERT INTO children VALUES (4, 4)',
      'ALTER TABLE parents RENAME TO ancestors',
      'DROP TABLE children',
    );
    expect(await rows('SELECT id FROM ancestors ORDER BY id')).toEqual(['4', '6']);
  });

  it('accepts values that predate a constraint of their domain', async () => {
    await c.each(
      'CREATE DOMAIN grown AS int',
      'CREATE TABLE with_key (id int PRIMARY KEY, a int, g grown)',
      'CREATE TABLE without_key (a int, g grown)',
      'INSERT INTO with_key VALUES (1, 1, 5)',
      'INSERT INTO without_key VALUES (1, 5)',
      'ALTER DOMAIN grown ADD CHECK (VALUE > 10) NOT VALID',
      'UPDATE with_key SET a = 2',
      'UPDATE without_key SET a = 2',
    );
    expect(await rows('SELECT * FROM with_key, without_key')).toEqual(['1|2|5|2|5']);
    await c.each('UPDATE with_key SET g = 11', 'DELETE FROM without_key');
    expect(await rows('SELECT g FROM with_key')).toEqual(['11']);
    await c.expectSame();
  });

  it('checks the foreign keys of rows from before the checks were switched off', async () => {
    await c.on(1, 'CREATE TABLE kept (id int PRIMARY KEY)', 'CREATE TABLE keeps (id int REFERENCES kept)');
    await c.on(1, 'SET LOCAL synchronous_commit = remote_apply', 'INSERT INTO kept VALUES (1)');
    const late = [
      'INSERT INTO keeps VALUES (1)',
      'SET LOCAL session_replication_role = replica',
      'INSERT INTO keeps VALUES (9)',
    ];
    const direct = await c.direct(2);
    try {
      await direct.query('SET session_replication_role = replica');
      await direct.query('DELETE FROM kept');
      expect((await c.refusal(1, ...late))?.code).toBe('23503');
      await direct.query('INSERT INTO kept VALUES (1)');
    } finally {
      await direct.end();
    }
    await c.on(1, ...late);
    await c.expectSame();
  });

  it('accepts rows without a parent where a DO block has switched the checks off and on', async () => {
    const block = `DO $$ BEGIN SET LOCAL session_replication_role = replica; INSERT INTO keeps VALUES (10);
      SET LOCAL session_replication_role = origin; END $$`;
    await c.on(1, block);
    await c.on(2, block, 'INSERT INTO keeps VALUES (1)');
    await c.on(3, `BEGIN; ${block}; COMMIT`);
    await c.client(1).query({ text: block, name: 'by the extended protocol' });
    expect(await rows('SELECT count(*) FROM keeps WHERE id = 10')).toEqual(['4']);
  });

  it('accepts rows without a parent however the setting is written', async () => {
    const orphan = 'INSERT INTO keeps VALUES (12)';
    const between = (set: (value: string) => string): string => `${set('replica')}; ${orphan}; ${set('origin')};`;
    const block = `DO $$ BEGIN ${between((value) => `SET LOCAL Session_Replication_Role = ${value}`)} END $$`;
    await c.on(1, `BEGIN; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; ${block}; COMMIT`);
    const calls = between((value) => `SELECT set_config('session_replication_role', '${value}', true)`);
    await c.on(2, calls);
    await c.on(3, calls, 'SELECT 1');
    const client = c.client(1);
    const set = (value: string) => client.query('SELECT set_config($1, $2, true)', ['session_replication_role', value]);
    await client.query('BEGIN');
    await set('replica');
    await client.query(orphan);
    await set('origin');
    await client.query('COMMIT');
    expect(await rows('SELECT count(*) FROM keeps WHERE id = 12')).toEqual(['4']);
  });

  it('accepts rows without a parent where the checks are switched off and on within one batch', async () => {
    const off = 'SET LOCAL session_replication_role = replica';
    const on = 'SET LOCAL session_replication_role = origin';
    const orphan = 'INSERT INTO keeps VALUES (11)';
    const call = (value: string): string => `SELECT set_config('session_replication_role', '${value}', true)`;
    await c.batch(1, off, orphan, on);
    await c.batch(2, 'BEGIN', off, orphan, on, 'INSERT INTO keeps VALUES (1)', 'COMMIT');
    await c.batch(3, call('replica'), orphan, call('origin'));
    const resetAll = ['RESET ALL', 'SET synchronous_commit = remote_apply'];
    await c.batch(1, off, orphan, ...resetAll);
    await c.on(2, off, orphan, ...resetAll);
    // The second iteration reuses the prepared statements, so the proxy sees no Parse message.
    const block = `DO $$ BEGIN ${off}; ${orphan}; ${on}; END $$`;
    for (let i = 0; i < 2; i++) {
      for (const text of ['BEGIN', off, orphan, on, 'COMMIT', block])
        await c.client(1).query({ text, name: `prepared ${text.length} ${text.slice(-9)}` });
    }
    expect(await rows('SELECT count(*) FROM keeps WHERE id = 11')).toEqual(['9']);
  });

  it('preserves unusual identifiers', async () => {
    const table = `"S ""x"""."tä ble, "";--"`;
    await c.each(
      `CREATE SCHEMA "S ""x"""`,
      `CREATE TABLE ${table} ("select" int PRIMARY KEY, "a""b" text, "ö\\n" int, "$1" text, "e'f" text)`,
      `CREATE TABLE "S ""x"""."ctid" ("t" int, "row" int, "d" text, "T" int)`,
      `CREATE TABLE "${'n'.repeat(63)}" ("${'c'.repeat(63)}" int, " " text)`,
      `INSERT INTO ${table} VALUES (1, 'x', 2, '$2', ''''), (2, '', NULL, '', '')`,
      `INSERT INTO "S ""x"""."ctid" VALUES (1, 2, 'd', 3), (1, 2, 'd', 3)`,
      `INSERT INTO "${'n'.repeat(63)}" VALUES (1, ' '), (2, NULL)`,
    );
    await c.each(
      `UPDATE ${table} SET "a""b" = 'ÿ', "ö\\n" = NULL WHERE "select" = 1`,
      `DELETE FROM ${table} WHERE "select" = 2`,
      `UPDATE "S ""x"""."ctid" SET t = 5 WHERE ${one('"S ""x"""."ctid"', 'true')}`,
      `UPDATE "${'n'.repeat(63)}" SET " " = 'x' WHERE " " IS NULL`,
    );
    await c.expectSame();
  });
});
