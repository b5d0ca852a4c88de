import { beforeEach, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';

const c = useCluster({ nodes: 2 });

const inBlock = (sql: string): string => `DO $do$ BEGIN ${sql}; END $do$`;
const CREATE = 'CREATE MATERIALIZED VIEW m AS TABLE source; CREATE UNIQUE INDEX ON m (id)';

beforeEach(async () => {
  await c.on(1, 'DROP TABLE IF EXISTS source CASCADE', 'DROP MATERIALIZED VIEW IF EXISTS m');
  await c.on(1, 'CREATE TABLE source AS SELECT generate_series(1, 10) AS id');
});

it.each([
  'REFRESH MATERIALIZED VIEW m',
  inBlock('REFRESH MATERIALIZED VIEW m; REFRESH MATERIALIZED VIEW m'),
  inBlock('REFRESH MATERIALIZED VIEW CONCURRENTLY m'),
  `DROP MATERIALIZED VIEW m; ${CREATE}`,
  'CREATE MATERIALIZED VIEW new AS TABLE source; DROP MATERIALIZED VIEW m; ALTER MATERIALIZED VIEW new RENAME TO m',
  'REVOKE SELECT ON m FROM CURRENT_USER; REFRESH MATERIALIZED VIEW m; GRANT ALL ON m TO CURRENT_USER',
  `CREATE OR REPLACE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2 * $1';
    CREATE INDEX ON m (twice(id)); REFRESH MATERIALIZED VIEW m`,
])('an older snapshot on another node sees the rows after %s', async (sql) => {
  await c.on(1, CREATE);
  const report = await c.connect(2);
  await report.query('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT');
  await c.on(1, sql);
  expect((await report.query('TABLE m')).rowCount).toBe(10);
  await report.query('COMMIT');
  await c.expectSame();
});

it.each([
  `COMMENT ON MATERIALIZED VIEW m IS 'x'`,
  'ALTER MATERIALIZED VIEW m RENAME id TO key',
  'REFRESH MATERIALIZED VIEW m',
  `DROP MATERIALIZED VIEW m; ${CREATE}`,
])('a DO block that has filled a view can run %s', async (sql) => {
  await c.on(1, inBlock(`CREATE MATERIALIZED VIEW m AS TABLE source; ${sql}`));
  expect(await c.rows('SELECT count(*) FROM m')).toEqual([['10']]);
});

it.each([
  ['DateStyle = German', 'make_date(2020, 1, 2)', '02.01.2020'],
  ['IntervalStyle = iso_8601', 'make_interval(days => 2)', 'P2D'],
  ['extra_float_digits = -12', 'pi()', '3.14'],
])('a concurrent refresh runs the query with %s', async (setting, value, text) => {
  await c.on(1, `CREATE MATERIALIZED VIEW m AS SELECT ${value}::text AS shown`, 'CREATE UNIQUE INDEX ON m (shown)');
  await c.on(1, `SET LOCAL ${setting}`, 'REFRESH MATERIALIZED VIEW CONCURRENTLY m');
  expect(await c.rows('TABLE m')).toEqual([[text]]);
});

it('a concurrent refresh finds a change that the session would not display', async () => {
  await c.on(1, 'CREATE MATERIALIZED VIEW m AS SELECT 1 AS id, 1 + count(*) / 1e6::float8 AS x FROM source');
  await c.on(1, 'CREATE UNIQUE INDEX ON m (id)', 'DELETE FROM source');
  await c.on(1, 'SET LOCAL extra_float_digits = -12', 'REFRESH MATERIALIZED VIEW CONCURRENTLY m');
  expect(await c.rows('SELECT x FROM m')).toEqual([['1']]);
});

it.each(['t', 'n', 'o', 'found', 'image', 'number', 'place'])('a refreshed view can have a column %s', async (name) => {
  await c.on(1, `CREATE MATERIALIZED VIEW m AS SELECT id, 0 AS ${name} FROM source`, 'CREATE UNIQUE INDEX ON m (id)');
  await c.on(1, 'UPDATE source SET id = id + 5', 'REFRESH MATERIALIZED VIEW CONCURRENTLY m');
  expect(await c.rows('SELECT min(id), max(id), count(*) FROM m')).toEqual([['6', '15', '10']]);
  await c.expectSame();
});

it("the other nodes run an index's function as the owner", async () => {
  await c.on(
    1,
    'CREATE SCHEMA helpers',
    `CREATE FUNCTION helpers.key(id int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
      IF bool_or(rolsuper) FROM pg_roles WHERE rolname IN (current_user, session_user) THEN RAISE 'superuser'; END IF;
      RETURN id; END $$`,
    'CREATE MATERIALIZED VIEW public.m AS TABLE source; CREATE INDEX ON m (helpers.key(id))',
    'REFRESH MATERIALIZED VIEW m',
    'ALTER TABLE source ADD at timestamptz DEFAULT now(), ADD EXCLUDE (helpers.key(id) WITH =, at WITH =)',
  );
  expect(await c.rows('SELECT count(*) FROM m')).toEqual([['10']]);
});
