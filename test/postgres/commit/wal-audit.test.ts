import { beforeAll, describe, expect, it } from 'vitest';
import { installedBin } from '../../support/postgres.ts';
import { Fixture, useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const versions: [string, string | undefined][] = [['from npm', undefined]];
if (installedBin !== undefined) versions.push(['installed', installedBin]);

const TOASTED = `(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 500) i)`;
const WRITE = 'INSERT INTO t DEFAULT VALUES';
const nested = (sql: string): string => `SELECT run($$${sql}$$)`;
/** PostgreSQL publishes no table that initdb has created. */
const UNPUBLISHED = `UPDATE information_schema.sql_parts SET comments = 'x' WHERE feature_id = '1'`;
const refusalOf = (relation: string): object => ({
  code: '0A000',
  message: `a change of relation "${relation}" cannot be repeated on the other nodes`,
});

describe.each(versions)('the WAL audit on PostgreSQL %s', (_name, postgresBin) => {
  const settings = { session: { wal_audit: 'all' } };
  const c = useCluster({
    nodes: 2,
    asSuperuser: true,
    postgresBin,
    settings,
    env: { PGMM_WAL_AUDIT: 'off' },
  });

  beforeAll(async () => {
    await c.run(
      'CREATE TABLE t (id serial PRIMARY KEY, v text); CREATE TABLE bare (n int)',
      'CREATE TABLE p (k int) PARTITION BY LIST (k)',
      'CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1); CREATE TABLE p2 PARTITION OF p DEFAULT',
      'CREATE MATERIALIZED VIEW m AS SELECT id FROM t; CREATE UNIQUE INDEX ON m (id)',
      `CREATE FUNCTION run(sql text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END'`,
      `CREATE FUNCTION ignore() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'`,
      'CREATE ROLE one; CREATE ROLE two; CREATE SCHEMA owned AUTHORIZATION one CREATE TABLE x (n int)',
    );
  });

  it.each([
    `INSERT INTO t VALUES (-1, ${TOASTED}); UPDATE t SET v = v || 'x'; DELETE FROM t`,
    `INSERT INTO t VALUES (-2, ${TOASTED}), (-2, '') ON CONFLICT DO NOTHING`,
    `SAVEPOINT a; ${WRITE}; SAVEPOINT b; ${WRITE}; RELEASE b; TRUNCATE bare; ROLLBACK TO a; ${WRITE}`,
    'INSERT INTO bare SELECT generate_series(1, 80000); SAVEPOINT a; DELETE FROM bare; ROLLBACK TO a',
    `TRUNCATE bare; COPY bare FROM PROGRAM 'seq 2000' (FREEZE); DELETE FROM bare WHERE n > 5`,
    `${WRITE}; TRUNCATE t, p RESTART IDENTITY; INSERT INTO t VALUES (-1, ${TOASTED}); DELETE FROM t`,
    `${WRITE}; ALTER TABLE t ADD r float8 DEFAULT random(); UPDATE t SET r = 0; ALTER TABLE t ALTER r TYPE int`,
    nested(`ALTER TABLE t ADD at timestamptz DEFAULT now()`),
    'CREATE TABLE gone AS TABLE t; DELETE FROM gone; DROP TABLE gone',
    'CREATE UNLOGGED TABLE u AS TABLE t; DELETE FROM u',
    nested('EXPLAIN ANALYZE CREATE TABLE explained AS TABLE t'),
    'INSERT INTO p VALUES (1); UPDATE p SET k = 2',
    'REFRESH MATERIALIZED VIEW m',
    'REFRESH MATERIALIZED VIEW CONCURRENTLY m',
    nested('REFRESH MATERIALIZED VIEW CONCURRENTLY m'),
    `SELECT setval('t_id_seq', 100000); CREATE SEQUENCE s; SELECT nextval('s')`,
    `SELECT lo_from_bytea(7, 'x'); COMMENT ON LARGE OBJECT 7 IS 'x'`,
    'SELECT lo_unlink(7)',
    'ANALYZE t, p',
    nested('CLUSTER t USING t_pkey; REINDEX TABLE t'),
    'CREATE TEMP TABLE a (id serial) ON COMMIT DROP; CREATE TEMP TABLE b AS TABLE t; CREATE TEMP VIEW v AS TABLE b',
    'DISCARD TEMP; SAVEPOINT a',
    nested('CREATE TEMP TABLE true_temporary ON COMMIT DROP AS TABLE t'),
    nested('CREATE EXTENSION hstore'),
    nested(`CREATE TYPE mood AS ENUM ('a'); CREATE TYPE span AS RANGE (subtype = int)`),
    `${nested('CREATE ROLE brief; DROP ROLE brief')}; SAVEPOINT a`,
    nested('GRANT one TO two; ALTER ROLE one SET work_mem = 100; REASSIGN OWNED BY one TO two'),
    nested(`CREATE EVENT TRIGGER e ON sql_drop EXECUTE FUNCTION ignore()`),
    nested('DROP EVENT TRIGGER e'),
    `UPDATE pg_enum SET enumlabel = 'b' WHERE enumlabel = 'a'`,
    `SET LOCAL track_counts = off; ${nested('CREATE TABLE uncounted (n int)')}; RESET ALL`,
  ])('accepts %s', async (sql) => {
    expect(await c.refusal(1, WRITE, sql)).toBeUndefined();
  });

  it.each([
    [UNPUBLISHED, 'information_schema.sql_parts'],
    [`SELECT pg_export_snapshot(); ${UNPUBLISHED}`, 'information_schema.sql_parts'],
    [`${UNPUBLISHED}; PREPARE TRANSACTION 'audited'`, 'information_schema.sql_parts'],
    ['TRUNCATE information_schema.sql_parts', 'information_schema.sql_parts'],
    [
      `CREATE TYPE e AS ENUM ('x'); RESET ALL; ${nested(`INSERT INTO pg_enum VALUES (9, 'e'::regtype, 2, 'y')`)}`,
      'pg_catalog.pg_enum',
    ],
  ])('refuses %s', async (sql, relation) => {
    expect(await c.refusal(1, WRITE, sql)).toMatchObject(refusalOf(relation));
  });

  it('refuses a fast-path transaction', async () => {
    const before = await c.cluster.intercepted(2, 'confined');
    await waitFor('the fast path applies', async () => {
      const refusal = await c.refusal(2, UNPUBLISHED);
      return refusal === undefined || (await c.cluster.intercepted(2, 'confined')) > before;
    });
    expect(await c.refusal(2, UNPUBLISHED)).toMatchObject({ detail: 'Rows of UPDATE: 1 in the WAL, 0 decoded.' });
  });

  it('leaves the nodes equal', () => c.expectSame());
});

it('by default refuses the unsent change of a DO block, also on a sole member', async () => {
  const c = await Fixture.start({ nodes: 1, asSuperuser: true, env: { PGMM_WAL_AUDIT: undefined } });
  const refusal = await c.refusal(1, `DO $$BEGIN ${UNPUBLISHED}; END$$`).finally(() => c.stop());
  expect(refusal).toMatchObject(refusalOf('information_schema.sql_parts'));
});
