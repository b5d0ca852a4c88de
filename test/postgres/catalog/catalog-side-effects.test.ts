import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';
import type { TestPostgres } from '../../support/postgres.ts';
import { loadModel } from '../../support/schema-model.ts';

const loadSideEffects = async (client: pg.Client) => await (await loadModel(client)).sideEffects();

const FIRES = 'BEFORE UPDATE ON u FOR EACH ROW EXECUTE FUNCTION fired()';
const WITH_CHILD = (action: string): string =>
  `CREATE TABLE t (x int PRIMARY KEY); CREATE TABLE u (x int REFERENCES t ${action})`;

describe.each(BOTH_VERSIONS)('side-effect analysis, on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let client: pg.Client;

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    client = await server.connect();
    await client.query(`
      CREATE SEQUENCE q;
      CREATE FUNCTION sly(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN PERFORM lo_create(0); RETURN $1; END';
      CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'`);
  });
  afterAll(() => server.stop());
  beforeEach(() => client.query('BEGIN'));
  afterEach(() => client.query('ROLLBACK'));

  const sideEffectsAfter = async (sql: string) => {
    await client.query(sql);
    return await loadSideEffects(client);
  };

  it.each([
    `CREATE TABLE t (x int); CREATE TRIGGER g ${FIRES.replace(' u ', ' t ')}`,
    'CREATE TABLE t (x int); CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW WHEN (sly(1) = 1) EXECUTE FUNCTION suppress_redundant_updates_trigger()',
    'CREATE TABLE t (x oid DEFAULT lo_create(0))',
    `CREATE TABLE t (x int DEFAULT nextval('q'::text))`,
    `CREATE TABLE t (x int DEFAULT nextval('q') + sly(1))`,
    `CREATE TABLE t (x int CHECK (nextval('q') > 0))`,
    'CREATE TABLE t (x int GENERATED ALWAYS AS IDENTITY (CACHE 10))',
    'CREATE TABLE t (x int, y int GENERATED ALWAYS AS (sly(x)) STORED)',
    'CREATE TABLE t (x int); CREATE INDEX ON t (sly(x))',
    'CREATE TABLE t (x int); CREATE INDEX ON t (x) WHERE sly(x) > 0',
    'CREATE TABLE t (x int); CREATE RULE r AS ON INSERT TO t DO ALSO SELECT 1',
    'CREATE TABLE t (x int); ALTER TABLE t ENABLE ROW LEVEL SECURITY',
    'CREATE VIEW t AS SELECT 1',
    `CREATE TABLE t (x int) PARTITION BY LIST (x); CREATE TABLE u PARTITION OF t DEFAULT; CREATE TRIGGER g ${FIRES}`,
    'CREATE TABLE u (x int) PARTITION BY LIST (sly(x)); CREATE TABLE t PARTITION OF u DEFAULT',
    `${WITH_CHILD('ON UPDATE CASCADE')}; CREATE TRIGGER g ${FIRES}`,
    `${WITH_CHILD('ON DELETE SET NULL')}; CREATE TRIGGER g ${FIRES}`,
    WITH_CHILD('ON DELETE SET DEFAULT'),
    `CREATE FUNCTION t() RETURNS void LANGUAGE internal STABLE AS 'pg_stat_reset'`,
    'CREATE AGGREGATE t(int) (SFUNC = int4pl, STYPE = int)',
  ])('assumes any side effect for a name whose use may run code: %s', async (sql) => {
    expect((await sideEffectsAfter(sql))?.unbounded).toContain('t');
  });

  it.each([
    'CREATE TABLE t (x serial PRIMARY KEY, y uuid DEFAULT gen_random_uuid(), z timestamptz DEFAULT now() CHECK (x > 0))',
    `${WITH_CHILD('')}; CREATE TRIGGER g ${FIRES}`,
    WITH_CHILD('ON DELETE CASCADE'),
    'CREATE DOMAIN d AS text CHECK (length(VALUE) > 0); CREATE TABLE t (x d); CREATE INDEX ON t (lower(x))',
  ])('finds no side effect for a table without such code: %s', async (sql) => {
    expect((await sideEffectsAfter(sql))?.unbounded.includes('t')).toBe(false);
  });

  it('assumes any side effect for functions that may write, and for catalogs', async () => {
    const names = ['sly', 'lo_create', 'nextval', 'set_config', 'table_to_xml', 'pg_class', 'pg_temp', 'multimaster'];
    expect((await loadSideEffects(client))?.unbounded).toEqual(expect.arrayContaining(names));
  });

  it.each([
    'CREATE OPERATOR ### (FUNCTION = lo_unlink, RIGHTARG = oid)',
    'CREATE DOMAIN d AS int CHECK (sly(VALUE) > 0)',
    `CREATE DOMAIN d AS int DEFAULT nextval('q')`,
    `CREATE TYPE e AS ENUM ('a'); CREATE FUNCTION c(e) RETURNS int LANGUAGE sql RETURN 1; CREATE CAST (e AS int) WITH FUNCTION c`,
    'CREATE VIEW "größe" AS SELECT 1',
    `CREATE VIEW ${'v'.repeat(70)} AS SELECT 1`,
  ])('has no result if code can run without being named in a statement: %s', async (sql) => {
    expect(await sideEffectsAfter(sql)).toBeUndefined();
  });

  it('has the sequences of each table, and those of its parent', async () => {
    const sideEffects = await sideEffectsAfter(`
      CREATE TABLE t (x int GENERATED ALWAYS AS IDENTITY, y int DEFAULT nextval('q')) PARTITION BY LIST (y);
      CREATE TABLE u PARTITION OF t DEFAULT; CREATE TABLE none (x int)`);
    const { rows } = await client.query<{ oids: number[] }>(
      `SELECT ARRAY['q'::regclass, 't_x_seq'::regclass]::oid[] AS oids`,
    );
    expect(Object.fromEntries(sideEffects?.sequences ?? [])).toEqual({ t: rows[0].oids, u: rows[0].oids });
  });
});
