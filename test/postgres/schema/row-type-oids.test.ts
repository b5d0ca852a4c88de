import { beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { CHECK_CATALOGS } from './type-oids-cases.ts';

describe.each(BOTH_VERSIONS)('the row types of relations on $name', ({ postgresBin }) => {
  const c = useCluster({ asSuperuser: true, postgresBin });
  let warnings: string[] = [];

  beforeAll(async () => {
    for (const client of c.clients)
      client.on('notice', ({ severity, detail = '' }) => {
        if (severity === 'WARNING') warnings.push(detail);
      });
    await c.on(1, 'CREATE TEMP TABLE shifts_oids (a text)');
    await c.run('CREATE EXTENSION amcheck', 'CREATE ROLE owner', 'GRANT ALL ON DATABASE postgres TO owner');
    await c.run('GRANT ALL ON SCHEMA public TO owner');
  });
  beforeEach(() => {
    warnings = [];
  });

  /** Returns the OIDs of a row type and of its array, and fails unless all nodes have the same. */
  const oidsOf = async (name: string): Promise<number[]> =>
    (await c.rows(`SELECT oid, typarray FROM pg_type WHERE oid = '${name}'::regtype`))[0].map(Number);

  it.each([
    [
      'plain',
      'CREATE TABLE plain (id serial PRIMARY KEY, a text UNIQUE, g int GENERATED ALWAYS AS (id) STORED, x xml)',
    ],
    ['filled', 'CREATE TABLE filled AS SELECT generate_series(1, 3) AS n'],
    ['selected', 'SELECT 1 AS n INTO selected'],
    ['shown', 'CREATE VIEW shown AS SELECT f FROM filled f'],
    ['stored', 'CREATE MATERIALIZED VIEW stored AS TABLE filled'],
    ['parted', 'CREATE TABLE parted (n int) PARTITION BY LIST (n)'],
    ['part', 'CREATE TABLE part PARTITION OF parted FOR VALUES IN (1); INSERT INTO parted VALUES (1)'],
    ['pg_buffercache', 'RESET ROLE; CREATE EXTENSION pg_buffercache'],
    ['unlogged', 'CREATE UNLOGGED TABLE unlogged (n int)'],
    ['"Sch ema".b', 'CREATE SCHEMA "Sch ema" CREATE TABLE a (n int) CREATE VIEW b AS TABLE a'],
    ['nested', 'DO $$ BEGIN CREATE TABLE nested AS SELECT 1 AS n; INSERT INTO nested VALUES (2); END $$'],
  ])('are equal for %s', async (name, sql) => {
    await c.run('SET LOCAL ROLE owner', sql);
    expect(Math.min(...(await oidsOf(name)))).toBeGreaterThanOrEqual(1e9);
    expect(warnings).toEqual([]);
  });

  it.each([1, 2, 3])('can be used on every node after CREATE TABLE AS with xml on node %i', async (origin) => {
    await c.on(origin, `CREATE TABLE documents${origin} AS SELECT '<a/>'::xml AS doc`);
    for (const node of [1, 2, 3]) await c.on(node, `UPDATE documents${origin} SET doc = xmlconcat(doc, '<b/>')`);
    expect(await c.rows(`SELECT doc::text FROM documents${origin}`)).toEqual([['<a/><b/><b/><b/>']]);
  });

  it('can be used in the same transaction, and stay when a view is replaced', async () => {
    const oid = `SELECT 'replaced'::regtype::oid`;
    const client = await c.connect(2);
    await client.query('BEGIN; CREATE TABLE used (n int); CREATE VIEW replaced AS SELECT u.n FROM used u');
    const { rows } = await client.query<{ oid: number }>(oid);
    await client.query(`INSERT INTO used VALUES (1); CREATE TABLE holder (many used[]);
      CREATE OR REPLACE VIEW replaced AS SELECT u.n, 2 AS m FROM used u; COMMIT`);
    await c.each('CREATE OR REPLACE VIEW replaced AS SELECT u.n, 3 AS m FROM used u');
    await c.each('INSERT INTO holder SELECT array_agg(u) FROM used u');
    expect((await oidsOf('replaced'))[0]).toBe(rows[0].oid);
    expect(await c.rows('TABLE holder')).toEqual([['{(1)}']]);
    expect(warnings).toEqual([]);
  });

  it.each([
    ['checked', 'CREATE TABLE checked (n int, CHECK (checked IS NOT NULL))'],
    ['excluded', 'CREATE TABLE excluded (n int, EXCLUDE (n WITH =) WHERE (excluded IS NOT NULL))'],
    ['s.t', 'CREATE SCHEMA s CREATE TABLE t (n int) CREATE VIEW v AS SELECT to_json(t) FROM t'],
  ])('keep their OID, with a warning, if the statement stores it in an expression: %s', async (name, sql) => {
    await c.on(1, sql);
    expect(warnings).toEqual([expect.stringContaining('It is already used by')]);
    await c.each(`INSERT INTO ${name} VALUES (1)`, `INSERT INTO ${name} VALUES (2)`);
    expect(await c.rows(`SELECT count(*) FROM ${name}`)).toEqual([['2']]);
  });

  it('leave the catalogs intact', async () => {
    for (const node of [1, 2, 3]) await (await c.direct(node)).query(CHECK_CATALOGS);
    await c.expectSame();
  });
});
