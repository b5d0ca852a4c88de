import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { WITNESS } from '../postgres/security/witness.ts';
import { useDatabase } from '../support/fixture.ts';
import { openClient } from '../support/clients.ts';

describe("a table with an ordinary role's functions", () => {
  const c = useDatabase({ asSuperuser: true });
  let first: pg.Client;
  let second: pg.Client;

  async function connect(node: number): Promise<pg.Client> {
    const url = new URL(c.cluster.node(node).uri);
    url.username = 'coder';
    return await openClient({ connectionString: url.href, options: '-c synchronous_commit=remote_apply' });
  }

  async function run(...statements: readonly string[]): Promise<void> {
    for (const sql of statements) await first.query(sql);
  }

  async function onBoth(table: string): Promise<string[][]> {
    const query = `SELECT x::text AS row FROM ${table} x ORDER BY 1`;
    const results = await Promise.all([first, second].map((client) => client.query<{ row: string }>(query)));
    return results.map(({ rows }) => rows.map(({ row }) => row));
  }

  beforeAll(async () => {
    await c.on(1, 'CREATE ROLE coder LOGIN', 'GRANT CREATE ON SCHEMA public TO coder');
    [first, second] = [await connect(1), await connect(2)];
    await run(WITNESS, 'CREATE DOMAIN checked AS int CHECK (witness(VALUE) > 0)');
  });
  afterAll(async () => {
    await Promise.all([first.end(), second.end()]);
    await c.on(1, 'DROP OWNED BY coder CASCADE', 'DROP ROLE coder');
  });

  it('gets the same stored default on every node', async () => {
    await run('CREATE TABLE stored (a int PRIMARY KEY)', 'INSERT INTO stored VALUES (1)');
    await run('ALTER TABLE stored ADD b checked[] DEFAULT ARRAY[pg_backend_pid()]::checked[]');
    const [here, there] = await onBoth('stored');
    expect(here).toHaveLength(1);
    expect(there).toEqual(here);
  });

  it('can be altered while it has an index with such a function', async () => {
    await run('CREATE TABLE indexed (a int PRIMARY KEY)', 'INSERT INTO indexed VALUES (1)');
    await run('CREATE INDEX ON indexed ((a + witness(1)))', 'ALTER TABLE indexed ADD b timestamptz DEFAULT now()');
    await run(`ALTER TABLE indexed ALTER b SET DEFAULT 'now'`);
    const [here, there] = await onBoth('indexed');
    expect(here).toHaveLength(1);
    expect(there).toEqual(here);
  });

  it('is described at COMMIT without a call of them', async () => {
    await run(`
      CREATE TYPE pair AS (a checked, b checked[]);
      CREATE TABLE described (a int DEFAULT witness(1) CHECK (a > witness(1)), p pair DEFAULT '(1,{1})', c checked)
        PARTITION BY LIST (c);
      CREATE TABLE part PARTITION OF described FOR VALUES IN (1);
      CREATE INDEX ON part ((a + witness(1))) WHERE a > witness(1);
      CREATE STATISTICS counted ON (a + witness(1)) FROM part;
      CREATE POLICY p ON described USING (a > witness(1)); CREATE VIEW seen AS SELECT witness(1), '{1}'::checked[];
      CREATE TRIGGER t BEFORE UPDATE ON part FOR EACH ROW WHEN (new.a > witness(1))
        EXECUTE FUNCTION suppress_redundant_updates_trigger();
      CREATE FUNCTION defaulted(n checked[] DEFAULT '{1}') RETURNS int RETURN witness(1)`);
    expect((await second.query('TABLE seen')).rows).toHaveLength(1);
    await expect(c.on(2, 'TABLE seen')).rejects.toThrow('the witness ran as');
  });

  it('is sent, refreshed and locked when replay may call its functions', async () => {
    await run(
      'CREATE FUNCTION same(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1',
      'CREATE TABLE sent (a int PRIMARY KEY)',
      'CREATE INDEX ON sent (same(a))',
      'INSERT INTO sent VALUES (1)',
      'ALTER TABLE sent ADD b float DEFAULT random()',
      'CREATE MATERIALIZED VIEW shown AS SELECT witness(a) AS a, b FROM sent',
      'CREATE UNIQUE INDEX ON shown (a)',
      'BEGIN; SELECT FROM sent FOR UPDATE; INSERT INTO sent VALUES (2); COMMIT',
      'REFRESH MATERIALIZED VIEW CONCURRENTLY shown',
    );
    const [rows] = await onBoth('sent');
    expect(rows).toHaveLength(2);
    expect([...(await onBoth('sent')), ...(await onBoth('shown'))]).toEqual([rows, rows, rows, rows]);
  });
});
