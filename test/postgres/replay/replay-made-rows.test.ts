import { describe, expect, it } from 'vitest';
import { WITH_WORKERS } from '../../support/cluster.ts';
import { useCluster } from '../../support/fixture.ts';

describe('rows that schema statements produce', () => {
  const c = useCluster({ ...WITH_WORKERS, asSuperuser: true });

  it('are equal on all nodes for a table that is created from a query', async () => {
    await c.each(
      'CREATE TABLE made AS SELECT i AS id, random() AS r FROM generate_series(1, 40) i -- forty',
      'SELECT id, r INTO chosen FROM made WHERE id < 10',
      'EXPLAIN (ANALYZE, COSTS OFF) CREATE TABLE explained AS SELECT random() AS r',
      'EXPLAIN ANALYZE CREATE TABLE explained_empty AS SELECT 1 AS n WITH NO DATA',
      'EXPLAIN ANALYZE CREATE MATERIALIZED VIEW explained_view AS SELECT 1 AS n WITH NO DATA',
      'INSERT INTO explained_empty VALUES (1)',
      'UPDATE explained_empty SET n = 2',
      'CREATE TABLE IF NOT EXISTS made AS SELECT 1 AS other',
      'UPDATE explained SET r = r + 1',
    );
    await c.run(
      'CREATE TABLE mixed AS SELECT random() AS r WITH DATA',
      'INSERT INTO mixed VALUES (1)',
      'UPDATE mixed SET r = r + 1',
    );
    expect(await c.rows('SELECT * FROM made ORDER BY id')).toHaveLength(40);
    expect(await c.rows('SELECT * FROM chosen ORDER BY id')).toHaveLength(9);
    expect(await c.rows('SELECT * FROM explained')).toHaveLength(1);
    expect(await c.rows('SELECT * FROM mixed ORDER BY r')).toHaveLength(2);
    await c.run(`DO $$ BEGIN CREATE TABLE nested AS SELECT random() AS r FROM generate_series(1, 30); END $$`);
    expect(await c.rows('SELECT * FROM nested ORDER BY r')).toHaveLength(30);
    await c.expectSame();
  });

  it('are the same everywhere in a copy of a catalog, whose types accept no input', async () => {
    await c.each(
      'CREATE TABLE catalog_parts (a int) PARTITION BY LIST (a)',
      'CREATE TABLE catalog_part PARTITION OF catalog_parts FOR VALUES IN (1)',
      'CREATE TABLE catalog_copy AS SELECT * FROM pg_class',
      'INSERT INTO catalog_copy SELECT * FROM catalog_copy WHERE relpartbound IS NOT NULL',
    );
    expect(await c.rows('SELECT relname FROM catalog_copy WHERE relpartbound IS NOT NULL')).toEqual([
      ['catalog_part'],
      ['catalog_part'],
    ]);
    await c.expectSame();
  });

  it('are the same everywhere in materialized views', async () => {
    await c.each(
      'CREATE TABLE base AS SELECT i AS id FROM generate_series(1, 30) i',
      'CREATE MATERIALIZED VIEW filled AS SELECT id, random() AS r FROM base',
      'CREATE MATERIALIZED VIEW later AS SELECT id, random() AS r FROM base WITH NO DATA',
      'REFRESH MATERIALIZED VIEW later',
      'DELETE FROM base WHERE id > 20',
      'REFRESH MATERIALIZED VIEW filled',
    );
    expect(await c.rows('SELECT * FROM filled ORDER BY id')).toHaveLength(20);
    expect(await c.rows('SELECT * FROM later ORDER BY id')).toHaveLength(30);
    await c.each('DELETE FROM base', 'REFRESH MATERIALIZED VIEW filled');
    expect(await c.rows('SELECT * FROM filled')).toEqual([]);
    await c.run('REFRESH MATERIALIZED VIEW later WITH NO DATA');
    expect((await c.refusal(2, 'SELECT * FROM later'))?.code).toBe('55000');
    await c.expectSame();
  });

  it('are changed in a materialized view beside its readers', async () => {
    const refresh = 'REFRESH MATERIALIZED VIEW CONCURRENTLY "a view"';
    await c.each(
      'CREATE TABLE shown (id int, v json)',
      `INSERT INTO shown VALUES (1, '1'), (2, '2'), (NULL, '3'), (NULL, '3')`,
      'CREATE MATERIALIZED VIEW "a view" AS SELECT * FROM shown',
    );
    expect((await c.refusal(1, refresh))?.code).toBe('55000');
    await c.run('CREATE UNIQUE INDEX ON "a view" (id)');
    await c.run(`UPDATE shown SET v = '4' WHERE id = 2`);
    await c.run('INSERT INTO shown VALUES (NULL, $$3$$), (5, $$5$$)');
    const readers = await Promise.all([1, 2].map((node) => c.connect(node)));
    for (const reader of readers) await reader.query('BEGIN; SELECT FROM "a view"');
    const { command } = await c.on(1, refresh);
    expect(command).toBe('REFRESH');
    for (const reader of readers) await reader.end();
    const shown = [['1', '1'], ['2', '4'], ['5', '5'], ...Array.from({ length: 3 }, () => [null, '3'])];
    expect(await c.rows('SELECT * FROM "a view" ORDER BY id')).toEqual(shown);
    await c.on(2, 'DELETE FROM shown WHERE id = 1', refresh);
    expect(await c.rows('SELECT * FROM "a view" ORDER BY id')).toEqual(shown.slice(1));
    await c.expectSame();
  });

  it(`are read out of a materialized view with its owner's rights, whoever refreshes it`, async () => {
    await c.run(`CREATE ROLE viewer; CREATE SCHEMA viewed AUTHORIZATION viewer; SET LOCAL ROLE viewer;
      CREATE FUNCTION viewed.tell_role() RETURNS boolean IMMUTABLE LANGUAGE plpgsql
        AS $$ BEGIN RAISE NOTICE '%', current_user; RETURN true; END $$;
      CREATE MATERIALIZED VIEW viewed.answers AS SELECT random() AS answer;
      CREATE UNIQUE INDEX ON viewed.answers (answer) WHERE viewed.tell_role();
      REVOKE INSERT, DELETE ON viewed.answers FROM viewer`);
    for (const how of ['', 'CONCURRENTLY']) {
      const client = await c.connect(1);
      const roles = new Set<unknown>();
      client.on('notice', ({ message }) => roles.add(message));
      await client.query(`REFRESH MATERIALIZED VIEW ${how} viewed.answers`);
      await client.end();
      expect([how, ...roles]).toEqual([how, 'viewer']);
    }
    expect(await c.rows('TABLE viewed.answers')).toHaveLength(1);
    expect(await c.rows(`SELECT has_table_privilege('viewer', 'viewed.answers', 'INSERT')`)).toEqual([['f']]);
  });

  it('may be null in a column that is NOT NULL NOT VALID, where they are rewritten', async (test) => {
    const [[version]] = await c.rows('SHOW server_version_num');
    if (Number(version) < 180_000) test.skip();
    await c.each(
      'CREATE TABLE lax AS SELECT NULL::int AS a',
      'ALTER TABLE lax ADD NOT NULL a NOT VALID',
      'ALTER TABLE lax ADD r float DEFAULT random()',
    );
    expect(await c.rows('TABLE lax')).toEqual([[null, expect.any(String)]]);
    for (const node of [1, 2, 3]) expect((await c.refusal(node, 'INSERT INTO lax VALUES (NULL)'))?.code).toBe('23502');
  });

  it('are equal on all nodes if ALTER TABLE computes them', async () => {
    await c.each(
      'CREATE TABLE parent (id int PRIMARY KEY)',
      'INSERT INTO parent SELECT generate_series(1, 20)',
      'CREATE TABLE child (id int REFERENCES parent, v text)',
      `INSERT INTO child SELECT 1 + i % 3, 'same' FROM generate_series(1, 20) i`,
      'ALTER TABLE parent ADD u uuid DEFAULT gen_random_uuid(), ADD at timestamptz DEFAULT clock_timestamp()',
      'ALTER TABLE parent ADD made timestamptz NOT NULL DEFAULT now()',
      'ALTER TABLE child ADD n serial, ADD today timestamptz DEFAULT now()',
      'ALTER TABLE child ALTER v TYPE text USING v || random()',
    );
    expect(await c.rows('SELECT * FROM parent ORDER BY id')).toHaveLength(20);
    expect(await c.rows('SELECT * FROM child ORDER BY n')).toHaveLength(20);
    await c.expectSame();
  });

  it("use the origin's time for a default of 'now'", async () => {
    await c.each(
      `CREATE TABLE moments (id int, at timestamptz DEFAULT 'now', day date DEFAULT 'today')`,
      `CREATE DOMAIN moment AS timestamptz DEFAULT 'now'`,
    );
    const defaults = `SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'moments'::regclass ORDER BY adnum`;
    expect(await c.rows(defaults)).toHaveLength(2);
    await c.rows(`SELECT typdefault FROM pg_type WHERE typname = 'moment'`);
    await c.expectSame();
  });

  it('are replicated for unlogged tables too, which become logged', async () => {
    await c.each(
      'CREATE UNLOGGED TABLE cache (id serial, v text)',
      `INSERT INTO cache (v) VALUES ('a'), ('b')`,
      'CREATE UNLOGGED TABLE counted AS SELECT random() AS r',
      'ALTER TABLE cache SET UNLOGGED',
      `INSERT INTO cache (v) VALUES ('c')`,
    );
    expect(await c.rows('SELECT v FROM cache ORDER BY v')).toEqual([['a'], ['b'], ['c']]);
    expect(await c.rows('SELECT r FROM counted')).toHaveLength(1);
    expect(await c.rows(`SELECT relpersistence FROM pg_class WHERE relname IN ('cache', 'counted')`)).toEqual([
      ['p'],
      ['p'],
    ]);
    await c.expectSame();
  });

  it('are equal despite functions that are wrongly marked IMMUTABLE, and OIDs that differ between nodes', async () => {
    await c.each(
      `CREATE FUNCTION lucky() RETURNS float IMMUTABLE LANGUAGE sql AS 'SELECT random()'`,
      'CREATE TABLE drawn (a int, b int); INSERT INTO drawn VALUES (1, 1)',
      `ALTER TABLE drawn ADD c float DEFAULT lucky(), ADD d oid DEFAULT 'drawn'::regclass`,
      'SET LOCAL extra_float_digits = -5; ALTER TABLE drawn ADD e float DEFAULT extract(epoch FROM now())',
      'CREATE DOMAIN stamp AS timestamptz DEFAULT now(); CREATE TYPE kind AS (); CREATE TABLE typed OF kind',
      'INSERT INTO typed DEFAULT VALUES',
      'ALTER TYPE kind ADD ATTRIBUTE at stamp CASCADE',
    );
    await c.expectSame();
    await c.run('ALTER TABLE drawn ALTER a TYPE text USING xmin::text || tableoid');
    await c.expectSame();
  });

  it.each([
    'ALTER TABLE hidden ADD b timestamptz DEFAULT now(), ALTER b SET DEFAULT NULL',
    'ALTER TABLE hidden ADD b float DEFAULT random(), ALTER b SET DEFAULT 0',
    `ALTER TABLE hidden ADD b timestamptz DEFAULT 'now'`,
    'ALTER TABLE hidden ALTER a TYPE float USING random()',
  ])('are the same though a trigger hides the statement: %s', async (sql) => {
    await c.each(
      `DROP TABLE IF EXISTS hidden, button; CREATE TABLE hidden AS SELECT 1 AS a; CREATE TABLE button ();
      CREATE OR REPLACE FUNCTION migrate() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ${sql}; RETURN NULL; END $$;
      CREATE TRIGGER pressed BEFORE INSERT ON button EXECUTE FUNCTION migrate()`,
      'INSERT INTO button SELECT',
    );
    expect((await c.on(1, 'TABLE hidden')).rows).toEqual((await c.on(2, 'TABLE hidden')).rows);
  });

  it('follow writes to catalogs, and what a statement takes from its session', async () => {
    await c.each(
      `CREATE TYPE state AS ENUM ('a', 'b', 'c'); CREATE ROLE guest VALID UNTIL 'now'`,
      `DELETE FROM pg_enum WHERE enumlabel = 'b' AND enumtypid = (SELECT oid FROM pg_type WHERE typname = 'state')`,
      `UPDATE "pg_catalog"."pg_enum" SET enumlabel = 'z' WHERE enumlabel = 'c' AND enumtypid = 'state'::regtype`,
    );
    await c.run(
      `SET LOCAL work_mem = '7MB'; SET LOCAL app.motto = 'it''s'`,
      'ALTER ROLE guest SET work_mem FROM CURRENT',
      'CREATE FUNCTION tuned() RETURNS int SET app.motto FROM CURRENT SET search_path FROM CURRENT RETURN 1',
    );
    expect(await c.rows('SELECT enum_range(NULL::state)')).toEqual([['{a,z}']]);
    await c.expectSame();
  });

  it('are refused where a catalog is written inside another statement', async () => {
    const write = `UPDATE pg_enum SET enumlabel = 'y' WHERE enumlabel = 'z'`;
    await c.each(
      `CREATE FUNCTION relabel() RETURNS void LANGUAGE sql AS $$ ${write} $$`,
      'CREATE VIEW labels AS SELECT enumlabel FROM pg_enum; CREATE SCHEMA imported',
    );
    for (const sql of [
      'SELECT relabel()',
      `WITH w AS (${write} RETURNING 1) SELECT FROM w`,
      `DELETE FROM labels WHERE enumlabel = 'z'`,
      `SELECT pg_import_system_collations('imported')`,
      `SELECT relabel(); COMMENT ON VIEW labels IS 'behind it'`,
      `DO $$ BEGIN ALTER TYPE state ADD VALUE 'd'; PERFORM relabel(); CREATE TABLE behind (); END $$`,
    ])
      expect([sql, (await c.refusal(1, sql))?.message]).toEqual([sql, expect.stringMatching(/of system catalog/)]);
    // COMMENT also keeps a lock on a catalog, but must not be mistaken for a hidden catalog write.
    const comment = `COMMENT ON VIEW labels IS 'kept'`;
    await c.run(comment, 'SAVEPOINT s', comment, 'ROLLBACK TO s');
    await c.run(`UPDATE pg_class SET reltuples = 1000000 WHERE relname = 'labels'`);
    await c.expectSame();
  });

  it(`stay local if they are statistics, set with a parameter or through a view`, async () => {
    await c.run('CREATE TABLE estimated (); CREATE VIEW classes AS SELECT oid, relname, reltuples FROM pg_class');
    const client = c.client(1);
    const estimate = async (): Promise<unknown> =>
      (await client.query<{ n: unknown }>(`SELECT reltuples::int::text AS n FROM classes WHERE relname = 'estimated'`))
        .rows[0].n;
    await client.query('UPDATE pg_class SET reltuples = $1 WHERE relname = $2', [7, 'estimated']);
    expect(await estimate()).toBe('7');
    await client.query(`UPDATE classes SET reltuples = 8 WHERE relname = 'estimated'`);
    expect(await estimate()).toBe('8');
    const merge = `MERGE INTO pg_class USING (SELECT $1::name) s (name) ON relname = name WHEN MATCHED THEN`;
    await client.query(`${merge} UPDATE SET reltuples = 9`, ['estimated']);
    expect(await estimate()).toBe('9');
    await expect(client.query(`${merge} DELETE`, ['estimated'])).rejects.toMatchObject({ code: '0A000' });
    const rename = `UPDATE classes SET reltuples = 1, relname = 'other' WHERE relname = 'estimated'`;
    expect((await c.refusal(1, rename))?.code).toBe('0A000');
    await c.expectSame();
  });

  it('are refused where that catalog is locked by a statement of the same transaction', async () => {
    const comment = `COMMENT ON VIEW labels IS 'locked'`;
    const hidden = (write: string): string => `WITH w AS (${write} RETURNING 1) SELECT FROM w`;
    const reword = hidden(`UPDATE pg_description SET description = 'hidden' WHERE objoid = 'labels'::regclass`);
    const describe = hidden(`INSERT INTO pg_description VALUES ('labels'::regclass, 'pg_class'::regclass, 1, 'x')`);
    for (const statements of [
      [comment, reword],
      [comment, describe],
      [comment, 'SAVEPOINT s', comment, 'ROLLBACK TO s', reword],
      [`UPDATE pg_enum SET enumlabel = 'b' WHERE enumlabel = 'a'`, 'SELECT relabel()'],
    ])
      expect([statements, (await c.refusal(1, ...statements))?.code]).toEqual([statements, '0A000']);
    await c.run(`CREATE TABLE emptied (); SELECT lo_create(7000); COMMENT ON LARGE OBJECT 7000 IS 'goes with it'`);
    await c.run(`UPDATE pg_class SET reltuples = 1 WHERE relname = 'labels'`, 'TRUNCATE emptied');
    await c.run(comment, 'SELECT lo_unlink(7000)');
    await c.expectSame();
  });

  it(`are the same where a type change reads 'now' from a row`, async () => {
    await c.each(
      `CREATE DOMAIN instant AS timestamptz; CREATE TABLE worded AS SELECT 'now' AS a, 'now' AS b`,
      'ALTER TABLE worded ALTER a TYPE timestamp with time zone USING a::timestamp with time zone',
      'ALTER TABLE worded ALTER b TYPE float USING extract(epoch FROM b::instant)',
    );
    expect(await c.rows('TABLE worded')).toHaveLength(1);
  });

  it.each(['', 'CONCURRENTLY'])('can be changed after DROP INDEX %s of their replica identity', async (how) => {
    await c.each(
      `DROP TABLE IF EXISTS found; CREATE TABLE found (a int NOT NULL); INSERT INTO found VALUES (1);
      CREATE UNIQUE INDEX found_by ON found (a); ALTER TABLE found REPLICA IDENTITY USING INDEX found_by`,
      `DROP INDEX ${how} found_by`,
      'UPDATE found SET a = 2',
    );
    expect(await c.rows('TABLE found')).toEqual([['2']]);
  });

  it('have the same partitions where the bounds are computed', async () => {
    await c.each(
      'CREATE TABLE days (at timestamptz) PARTITION BY RANGE (at); CREATE TABLE past (LIKE days)',
      `CREATE TABLE soon PARTITION OF days FOR VALUES FROM ('now') TO (now() + '1 day') WITH (fillfactor = 90)`,
      `DO $$ BEGIN CREATE TABLE far PARTITION OF days FOR VALUES FROM (current_timestamp + '2 days') TO (MAXVALUE);
        ALTER TABLE days ATTACH PARTITION past FOR VALUES FROM (MINVALUE) TO (clock_timestamp() - interval '1 day'); END $$`,
    );
    await c.expectSame();
    const wrong = 'CREATE TABLE never PARTITION OF days FOR VALUES FROM (unknown()) TO (now())';
    const position = String(wrong.indexOf('unknown') + 1);
    expect(await c.refusal(1, wrong)).toMatchObject({ code: '42883', position, where: undefined });
  });

  it('are refused if the other nodes would compute another result', async () => {
    await c.each(
      `CREATE TABLE dated (at timestamptz, due text CHECK (due <> 'today' OR at > '2001-01-01')); INSERT INTO dated VALUES (now())`,
      'CREATE TABLE ticket (n serial)',
      `CREATE FUNCTION draw() RETURNS int LANGUAGE sql AS 'INSERT INTO ticket DEFAULT VALUES RETURNING n'`,
      `CREATE VIEW as_old_dumps_have_it AS SELECT ('now'::text)::date`,
    );
    for (const sql of [
      `CREATE VIEW recent AS SELECT FROM dated WHERE at > 'yesterday'`,
      `DO $$ BEGIN CREATE INDEX ON dated (at) WHERE at > 'now'; END $$`,
      `ALTER TABLE dated ADD late bool GENERATED ALWAYS AS (at < 'today') STORED`,
      'DELETE FROM pg_enum WHERE enumtypid = 16400',
      'DO $$ BEGIN DELETE FROM pg_enum; END $$',
      'ALTER TABLE dated ADD ticket int DEFAULT draw()',
    ])
      expect([sql, (await c.refusal(2, sql))?.code]).toEqual([sql, '0A000']);
  });

  it('are truncated together in tables that foreign keys connect', async () => {
    await c.each(
      'CREATE TABLE p (id int PRIMARY KEY)',
      'CREATE TABLE parts (id int REFERENCES p) PARTITION BY RANGE (id)',
      'CREATE TABLE parts1 PARTITION OF parts FOR VALUES FROM (0) TO (100)',
      'INSERT INTO p VALUES (1)',
      'INSERT INTO parts VALUES (1)',
      'TRUNCATE p, parts',
    );
    expect(await c.rows('SELECT id FROM p UNION ALL SELECT id FROM parts')).toEqual([]);
    expect((await c.refusal(1, 'INSERT INTO parts VALUES (1)'))?.code).toBe('23503');
  });
});
