import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type pg from 'pg';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';
import type { TestPostgres } from '../../support/postgres.ts';
import { loadModel, loadSafety } from '../../support/schema-model.ts';

describe.each(BOTH_VERSIONS)('function safety on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let client: pg.Client;

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    client = await server.connect();
    await client.query(`
      CREATE SCHEMA s; CREATE TABLE t (x int); CREATE SEQUENCE q;
      CREATE FUNCTION pure(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1';
      CREATE FUNCTION wild(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN INSERT INTO t VALUES ($1); RETURN $1; END';
      CREATE FUNCTION s.pure2(int) RETURNS int LANGUAGE sql STABLE AS 'SELECT public.pure($1)';
      CREATE FUNCTION s.sly(int) RETURNS int LANGUAGE plpgsql STABLE AS 'BEGIN RETURN WILD($1); END';
      CREATE FUNCTION s.slyer() RETURNS int LANGUAGE sql STABLE AS 'SELECT s.sly(1)';
      CREATE FUNCTION s.modern() RETURNS bigint LANGUAGE sql STABLE RETURN nextval('q');
      CREATE FUNCTION s.dynamic(c text) RETURNS int LANGUAGE plpgsql STABLE AS 'DECLARE r int; BEGIN EXECUTE c INTO r; RETURN r; END';
      CREATE FUNCTION effect() RETURNS void LANGUAGE internal STABLE AS 'pg_stat_reset';
      CREATE FUNCTION "Quoted"() RETURNS int LANGUAGE sql AS 'SELECT 1';
      CREATE FUNCTION mixed(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1';
      CREATE FUNCTION mixed(text) RETURNS int LANGUAGE sql VOLATILE AS 'SELECT 1';
      CREATE FUNCTION step(int, int) RETURNS int LANGUAGE sql VOLATILE AS 'SELECT $1 + $2';
      CREATE AGGREGATE agg(int) (SFUNC = step, STYPE = int, INITCOND = '0');
      CREATE AGGREGATE tame(int) (SFUNC = int4pl, STYPE = int, INITCOND = '0');
      CREATE FUNCTION wild2(int, int) RETURNS int LANGUAGE sql VOLATILE AS 'SELECT wild($1)';
      CREATE OPERATOR ### (FUNCTION = wild2, LEFTARG = int, RIGHTARG = int);
      CREATE OPERATOR ##+ (FUNCTION = int4pl, LEFTARG = int, RIGHTARG = int);
      CREATE DOMAIN checked AS int CHECK (wild(VALUE) > 0);
      CREATE DOMAIN plain AS int CHECK (VALUE > 0);
      CREATE VIEW v_plain AS SELECT x, random(), pure(x) FROM t;
      CREATE VIEW v_wild AS SELECT wild(x) FROM t;
      CREATE VIEW v_over AS SELECT * FROM v_wild;
      CREATE VIEW v_seq AS SELECT nextval('q');
      CREATE VIEW v_op AS SELECT x ### 1 FROM t;
      CREATE VIEW v_lock AS SELECT pg_try_advisory_lock(1) FROM t;
      CREATE MATERIALIZED VIEW m AS SELECT clock_timestamp();
      CREATE TABLE rls (x int); CREATE POLICY p ON rls USING (wild(x) > 0); ALTER TABLE rls ENABLE ROW LEVEL SECURITY;
      CREATE TABLE rls_plain (x int); CREATE POLICY p ON rls_plain USING (x > 0);
    `);
  });
  afterAll(() => server.stop());

  it('does not wait for a concurrent schema change', async () => {
    const other = await server.connect();
    await other.query('BEGIN; DROP VIEW v_lock, v_op; DROP FUNCTION s.modern; LOCK TABLE t, rls');
    await client.query(`SET lock_timeout = '1ms'`);
    try {
      const { taintedRelations, hiddenAdvisory } = await loadSafety(client);
      expect([taintedRelations.has('v_op'), [...hiddenAdvisory.relations]]).toEqual([true, ['v_lock']]);
    } finally {
      await client.query('RESET lock_timeout');
      await other.query('ROLLBACK');
    }
  });

  it('reports the objects whose use is more than a read', async () => {
    const safety = await loadSafety(client);
    const sorted = (names: ReadonlySet<string>): string[] => [...names].sort();
    expect(sorted(safety.volatileNames)).toEqual([
      ...['Quoted', 'agg', 'dynamic', 'effect', 'mixed', 'modern', 'sly', 'slyer', 'step', 'wild', 'wild2'],
    ]);
    expect(sorted(safety.volatileOperators)).toEqual(['###']);
    expect(sorted(safety.volatileTypes)).toEqual(['checked']);
    expect(sorted(safety.taintedRelations)).toEqual(['rls', 'v_lock', 'v_op', 'v_over', 'v_seq', 'v_wild']);
  });

  it('reports whether values computed for rows depend on the session', async () => {
    await client.query('CREATE DATABASE computed');
    const other = await server.connect({ database: 'computed' });
    await other.query(
      `CREATE TYPE state AS ENUM ('new', 'done'); CREATE DOMAIN code AS text CHECK (VALUE ~ '^[a-z]+$')`,
    );
    const depends = async (columns: string, index = '(a)'): Promise<boolean> => {
      await other.query(`BEGIN; CREATE TABLE t (${columns}); CREATE INDEX ON t ${index}`);
      const { dependsOnSession } = await loadSafety(other);
      await other.query('ROLLBACK');
      return dependsOnSession !== undefined;
    };
    for (const [columns, index] of [
      [`a state CHECK (a::text <> 'old'), b text CHECK (b IN ('x', 'y')), c code`],
      [
        `a int, b text GENERATED ALWAYS AS ('INV-' || a) STORED, c text GENERATED ALWAYS AS (lpad(a::text, 6, '0')) STORED`,
      ],
      ['a jsonb', `(((a ->> 'number')::int), ((a ->> 'id')::uuid))`],
      ['a timestamptz CHECK (a <= now()), b timestamptz CHECK (b <= CURRENT_TIMESTAMP)'],
      [`a text, b tsvector GENERATED ALWAYS AS (to_tsvector('english', a)) STORED`, '(lower(a))'],
    ]) {
      expect(await depends(columns, index), columns).toBe(false);
    }
    for (const columns of [
      `a bytea CHECK (a::text <> '')`,
      `a date[] CHECK (a::text <> '')`,
      `a timestamptz CHECK ('at ' || a <> '')`,
      `a text CHECK (a::date > '2000-01-01')`,
      'a date CHECK (a <= CURRENT_DATE)',
      'a name CHECK (a = current_user)',
    ]) {
      expect(await depends(columns), columns).toBe(true);
    }
    await other.end();
  });

  it('gives the same result after a refresh, whatever has changed since', async () => {
    const known = await loadModel(client);
    let before = await known.refresh([]);
    for (const change of [
      'ALTER FUNCTION pure VOLATILE',
      'ALTER VIEW v_wild RENAME TO v_renamed',
      'CREATE VIEW v_new AS SELECT wild(1)',
      'CREATE OR REPLACE VIEW v_new AS SELECT 1 AS wild',
      'ALTER DOMAIN plain ADD CHECK (wild(VALUE) > 0)',
      'CREATE TABLE guarded (x int); CREATE POLICY p ON guarded USING (wild(x) > 0)',
      'CREATE OPERATOR ##- (FUNCTION = wild2, LEFTARG = int, RIGHTARG = int)',
      'DROP FUNCTION "Quoted"',
      `ALTER TABLE guarded ADD CONSTRAINT b CHECK (x::text <> current_setting('app.b'))`,
      `ALTER TABLE guarded ADD CONSTRAINT a CHECK (x::text <> current_setting('app.a'))`,
      'ALTER TABLE guarded ADD CHECK (x::text <> current_user)',
      'ALTER TABLE guarded DROP CONSTRAINT b',
      `CREATE FUNCTION asks() RETURNS text LANGUAGE sql IMMUTABLE AS $$SELECT current_setting('app.c')$$`,
      'DROP TABLE guarded',
    ]) {
      await client.query(change);
      const now = await known.refresh(await known.findChanged());
      // Opening a database does not read its sequences.
      expect({ ...now, sequenceNames: undefined }, change).toEqual(await loadSafety(client));
      expect(now, change).not.toEqual(before);
      before = now;
    }
  });
});
