import { describe, expect, it } from 'vitest';
import { literal } from '../../src/runtime/sql-text.ts';
import { useDatabase } from '../support/fixture.ts';

/** Three documents for which the output function gives the same text. */
const TEXTS = ['<a/>', '<?xml version="1.0" encoding="UTF-8"?>\n<a/>', '<?xml version="1.0"?><a/>'];
const [BARE, DOCUMENT, OTHER] = TEXTS.map((text) => `${literal(text)}::xml`);
const EXPECTED = [[TEXTS[1]]];
const LEAST = `interval '-9223372036854775808 us'`;

describe('a value whose text is lossy', () => {
  const c = useDatabase();

  it('reaches generated columns, checks and unique indexes as it was written', async () => {
    await c.run(`CREATE TABLE documents (doc xml CHECK (doc::text ~ '^<[?]'), size int GENERATED ALWAYS AS
      (length(doc::text)) STORED); CREATE UNIQUE INDEX ON documents ((doc::text))`);
    await c.run(`INSERT INTO documents VALUES (${DOCUMENT}), (${OTHER})`);
    expect(await c.rows('SELECT doc::text, size FROM documents ORDER BY size DESC')).toEqual(
      TEXTS.slice(1).map((text) => [text, String(text.length)]),
    );
  });

  it.each([1, 30])('identifies a row without a key, among %i of each kind', async (count) => {
    const table = `keyless_${count}`;
    await c.run(`CREATE TABLE ${table} (doc xml, n int)`);
    await c.run(`INSERT INTO ${table} SELECT unnest(ARRAY[${OTHER}, ${DOCUMENT}, ${BARE}]), 0
      FROM generate_series(1, ${count})`);
    await c.run(`UPDATE ${table} SET n = 1 WHERE doc::text = '<a/>'`);
    await c.run(`DELETE FROM ${table} WHERE doc::text ~ 'UTF'`);
    expect(await c.rows(`SELECT doc::text, n, count(*) FROM ${table} GROUP BY 1, 2 ORDER BY 2`)).toEqual([
      [TEXTS[2], '0', String(count)],
      [TEXTS[0], '1', String(count)],
    ]);
  });

  // Since PostgreSQL 18.7, the stored bytes of every row value differ between the nodes.
  it.each([1, 30])('identifies a row without a key from within a row value, among %i of each kind', async (count) => {
    const [table, type] = [`enclosed_${count}`, `enclosure_${count}`];
    await c.run(`CREATE TYPE ${type} AS (doc xml); CREATE TABLE ${table} (one ${type}, many ${type}[], n int)`);
    await c.run(`INSERT INTO ${table} SELECT ROW(a)::${type}, ARRAY[ROW(b)::${type}], 0
      FROM generate_series(1, ${count}),
      unnest(ARRAY[${OTHER}, ${BARE}]) a, unnest(ARRAY[${OTHER}, ${BARE}]) b`);
    await c.run(`UPDATE ${table} SET n = 1 WHERE (one).doc::text = '<a/>'`);
    await c.run(`DELETE FROM ${table} WHERE (many[1]).doc::text = '<a/>'`);
    expect(
      await c.rows(
        `SELECT (one).doc::text, (many[1]).doc::text, n, count(*) FROM ${table} GROUP BY 1, 2, 3 ORDER BY 3`,
      ),
    ).toEqual([
      [TEXTS[2], TEXTS[2], '0', String(count)],
      [TEXTS[0], TEXTS[2], '1', String(count)],
    ]);
  });

  it('is exact within arrays, domains, row types and ranges', async () => {
    await c.each(
      `CREATE DOMAIN page AS xml; CREATE TYPE part AS ("a%s" page, at timestamptz, t interval);
        CREATE TYPE queries AS RANGE (subtype = tsquery); CREATE TYPE later AS (n int)`,
      'CREATE TABLE nested (pages page[], parts part[], q queries_multirange); CREATE TABLE grown (l later)',
      'ALTER TYPE later ADD ATTRIBUTE doc xml',
    );
    const query = `(to_tsquery('a') && (to_tsquery('b') && to_tsquery('c')))`;
    await c.run(
      `SET LOCAL datestyle = 'SQL, DMY'; SET LOCAL intervalstyle = sql_standard`,
      `INSERT INTO nested VALUES (array_fill(${DOCUMENT}::page, '{1,2}', '{-1,5}'),
        ARRAY[(${DOCUMENT}, '2020-02-03 00:00Z', ${LEAST})::part], queries_multirange(queries(${query}, NULL)))`,
      `INSERT INTO grown VALUES ((1, ${DOCUMENT}))`,
    );
    expect(
      await c.rows(`SELECT pages[-1][6]::text, (parts[1])."a%s"::text, (parts[1]).at = '2020-02-03 00:00Z'
        AND (parts[1]).t = ${LEAST} AND lower(q) = ${query}, (l).doc::text FROM nested, grown`),
    ).toEqual([[TEXTS[1], TEXTS[1], 't', TEXTS[1]]]);
  });

  it('serves as a key', async () => {
    await c.run('CREATE TABLE searches (q tsquery PRIMARY KEY, n int)');
    await c.run(`INSERT INTO searches VALUES ('a & (b & c)', 1), ('a & b & c', 2)`);
    await c.run('UPDATE searches SET n = 3 WHERE n = 1');
    await c.run(`UPDATE searches SET q = q || 'd | e' WHERE n = 3`);
    expect(await c.rows(`SELECT n FROM searches WHERE q = 'a & (b & c) | (d | e)'`)).toEqual([['3']]);
    await c.run('DELETE FROM searches WHERE n = 3');
    expect(await c.rows('SELECT n FROM searches')).toEqual([['2']]);
  });

  it('keeps the meaning of a JSON path, and may have a text that PostgreSQL cannot parse', async () => {
    await c.run('CREATE DOMAIN span AS interval; CREATE TABLE rare (path jsonpath, t interval, s span, ts interval[])');
    await c.run(`INSERT INTO rare VALUES ('($.a * $.b).abs() + 1', ${LEAST}, ${LEAST}, ARRAY[${LEAST}]),
      ('(exists($.a)).type()', ${LEAST} - interval '1 day', NULL, NULL)`);
    await c.run(`UPDATE rare SET s = ${LEAST}`);
    expect(
      await c.rows(`SELECT jsonb_path_query(j, path), t = ${LEAST}, s = ${LEAST}, ts[1] = ${LEAST}
        FROM rare, jsonb_build_object('a', -2, 'b', 3) j ORDER BY t`),
    ).toEqual([
      ['"boolean"', 'f', 't', null],
      ['7', 't', 't', 't'],
    ]);
  });

  it("is the one that the table's last trigger returns, and not that of a skipped row", async () => {
    await c.each(
      `CREATE TABLE edited (id int PRIMARY KEY, doc xml) PARTITION BY LIST (id);
        CREATE TABLE edited_1 PARTITION OF edited FOR VALUES IN (1); CREATE TABLE edited_2 PARTITION OF edited DEFAULT`,
      `INSERT INTO edited VALUES (1, ${BARE}), (1, ${OTHER}), (3, ${BARE}), (3, ${OTHER}), (4, ${BARE})
        ON CONFLICT DO NOTHING`,
    );
    expect(await c.rows('SELECT DISTINCT doc::text FROM edited')).toEqual([[TEXTS[0]]]);
    await c.each(
      `CREATE FUNCTION edit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN new.doc := ${DOCUMENT}; RETURN new; END$$;
        CREATE TRIGGER "édit" BEFORE UPDATE ON edited FOR EACH ROW EXECUTE FUNCTION edit()`,
      `UPDATE edited SET doc = ${OTHER}, id = id + 1 WHERE id <> 3`,
    );
    expect(await c.rows('SELECT DISTINCT doc::text FROM edited WHERE id <> 3')).toEqual(EXPECTED);
    await c.each('ALTER TABLE edited_1 DISABLE TRIGGER ALL', `INSERT INTO edited VALUES (1, ${DOCUMENT})`);
    expect(await c.rows('SELECT doc::text FROM edited_1')).toEqual(EXPECTED);
  });

  it('stays when another column changes, and is not stored again', async () => {
    await c.run('CREATE TABLE long (id int PRIMARY KEY, n int, doc xml, packed xml)');
    await c.run(`INSERT INTO long SELECT 1, 0, ('<?xml version="1.0"?>' || string_agg(md5(g::text), ''))::xml,
      ('<?xml version="1.0"?>' || repeat('a', 20000))::xml FROM generate_series(1, 2000) g`);
    const state = `SELECT md5(doc::text || packed::text), pg_total_relation_size('long') FROM long`;
    const before = await c.rows(state);
    await c.run('UPDATE long SET n = 1');
    expect(await c.rows(state)).toEqual(before);
  });

  it.each([
    ['CREATE TABLE AS', `CREATE TABLE made AS SELECT ${DOCUMENT} AS doc`],
    ['CREATE TABLE AS in a function', `DO $$ BEGIN CREATE TABLE made AS SELECT ${DOCUMENT} AS doc; END $$`],
    [
      'a rewrite',
      `CREATE TABLE made AS SELECT 1 AS doc;
        ALTER TABLE made ALTER doc TYPE xml USING CASE WHEN random() < 2 THEN ${DOCUMENT} END`,
    ],
    [
      'a stored default',
      `CREATE TABLE made AS SELECT 1 AS n;
        ALTER TABLE made ADD doc xml DEFAULT CASE WHEN now() > '2000-01-01' THEN ${DOCUMENT} END`,
    ],
  ])('is exact after %s', async (_, sql) => {
    await c.each('DROP TABLE IF EXISTS made', sql);
    expect(await c.rows('SELECT doc::text FROM made')).toEqual(EXPECTED);
  });

  it('is exact in a materialized view', async () => {
    await c.each(
      `CREATE TABLE source AS SELECT 1 AS id, ${OTHER} AS doc`,
      'CREATE MATERIALIZED VIEW shown AS TABLE source; CREATE UNIQUE INDEX ON shown (id)',
    );
    expect(await c.rows('SELECT doc::text FROM shown')).toEqual([[TEXTS[2]]]);
    await c.each(`UPDATE source SET doc = ${DOCUMENT}`, 'REFRESH MATERIALIZED VIEW CONCURRENTLY shown');
    expect(await c.rows('SELECT doc::text FROM shown')).toEqual(EXPECTED);
    await c.run('DROP MATERIALIZED VIEW shown');
    await c.expectSame();
  });

  it('identifies a locked row on the other nodes', async () => {
    await c.run(`CREATE TABLE locked AS SELECT unnest(ARRAY[${BARE}, ${DOCUMENT}]) AS doc`);
    const holder = await c.connect(1);
    await holder.query(`BEGIN; SELECT FROM locked WHERE doc::text ~ 'UTF' FOR UPDATE; INSERT INTO source VALUES (2);
      PREPARE TRANSACTION 'locking'`);
    const { rows } = await (await c.direct(2)).query(`SELECT doc::text FROM locked WHERE xmax::text <> '0'`);
    await holder.query(`COMMIT PREPARED 'locking'`);
    expect(rows).toEqual([{ doc: TEXTS[1] }]);
  });
});
