import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { useCluster } from '../../support/fixture.ts';

/** A query for the table properties that schema digests do not cover. */
const DETAILS = `
  SELECT concat_ws(' ', c.relname, c.reloptions, c.relpersistence, a.attname, a.attstorage, a.attcompression,
    a.attislocal, pg_get_partkeydef(c.oid))
  FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
  WHERE c.relnamespace = 'public'::regnamespace
  UNION ALL SELECT o.identity || d.description FROM pg_description d,
    pg_identify_object(d.classoid, d.objoid, d.objsubid) o WHERE d.objoid >= 16384 AND o.identity ~ 'public.made'
  UNION ALL SELECT pg_get_statisticsobjdef(oid) FROM pg_statistic_ext WHERE stxname ~ '^made'
  UNION ALL SELECT concat_ws(' ', sequencename, data_type, start_value, increment_by) FROM pg_sequences
  WHERE schemaname = 'public' ORDER BY 1`;

describe.each(BOTH_VERSIONS)('a table LIKE a temporary one, on $name', ({ postgresBin }) => {
  const c = useCluster({ postgresBin, nodes: 2 });

  beforeAll(async () => {
    await c.on(
      1,
      'CREATE TABLE parent (k int NOT NULL DEFAULT 1 CHECK (k > 0), note text)',
      'CREATE TABLE keys (k int PRIMARY KEY) PARTITION BY LIST (k); CREATE TABLE rest PARTITION OF keys DEFAULT',
    );
  });
  beforeEach(async () => {
    await c.on(
      1,
      'CREATE TEMP TABLE x (i int, note text); CREATE INDEX ON x (i); CREATE TEMP TABLE bare ()',
      `CREATE TEMP TABLE rich (id int GENERATED ALWAYS AS IDENTITY (START 5 INCREMENT 2) PRIMARY KEY
        WITH (fillfactor = 70), "A b" text COMPRESSION pglz CONSTRAINT filled CHECK ("A b" <> ''))`,
      'ALTER TABLE rich ALTER "A b" SET STORAGE EXTERNAL; CREATE STATISTICS pair ON id, "A b" FROM rich',
      ...['COLUMN rich."A b"', 'CONSTRAINT filled ON rich', 'INDEX rich_pkey'].map(
        (object) => `COMMENT ON ${object} IS 'it''s'`,
      ),
    );
  });
  afterEach(() => c.on(1, 'DISCARD TEMP'));

  it.each([
    'CREATE TABLE made (LIKE x) INHERITS (parent)',
    'CREATE TABLE made (id smallserial PRIMARY KEY, LIKE x, up int2 REFERENCES made, k int REFERENCES keys)',
    'CREATE TABLE made (LIKE x INCLUDING ALL) PARTITION BY RANGE (i); CREATE TABLE part PARTITION OF made DEFAULT',
    'CREATE TABLE made (LIKE rich INCLUDING ALL)',
    'DO $$BEGIN CREATE TABLE made (n serial UNIQUE, LIKE rich INCLUDING ALL) INHERITS (parent); END$$',
    'CREATE UNLOGGED TABLE made (id serial PRIMARY KEY, LIKE x)',
    'CREATE TABLE made (LIKE bare, CHECK (true))',
  ])('is the same on all nodes: %s', async (sql) => {
    await c.on(1, 'DROP TABLE IF EXISTS made');
    await c.on(1, sql, 'INSERT INTO made DEFAULT VALUES');
    await c.on(2, 'INSERT INTO made DEFAULT VALUES');
    expect(await c.rows('SELECT m::text FROM made m ORDER BY 1')).toHaveLength(2);
    await c.rows(DETAILS);
    // The comments and statistics objects of the temporary tables must not count as differences between nodes.
    await c.expectSame();
  });
});
