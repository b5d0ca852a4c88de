import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { ReplayCluster } from '../support/replay-cluster.ts';
import type { SharedCluster } from '../support/shared-cluster.ts';

describe('the settings and calls of an ordinary role', () => {
  let c: ReplayCluster<SharedCluster>;
  let app: pg.Client;

  beforeAll(async () => {
    c = await ReplayCluster.shared({ asSuperuser: true });
    await c.run('CREATE ROLE app', 'GRANT CREATE ON SCHEMA public TO app');
  });
  afterAll(() => c.stop());

  // Each test needs a new session, because a session compiles a function only once, under its settings at that time.
  beforeEach(async () => {
    app = await c.connect(1);
    await app.query('SET SESSION AUTHORIZATION app');
    return () => app.end();
  });

  async function run(...statements: readonly string[]): Promise<void> {
    for (const statement of statements) await app.query(statement);
  }

  it.each([
    ['strings', 'standard_conforming_strings = off'],
    ['quoted', 'quote_all_identifiers = on'],
    ['checked', 'plpgsql.extra_errors = too_many_rows'],
  ])('do not change how the functions of the proxy work: %s', async (name, setting) => {
    await run(
      `SET ${setting}`,
      `CREATE TABLE ${name} (id serial PRIMARY KEY)`,
      'CREATE TEMP TABLE own (a int)',
      'CREATE TEMP VIEW seen AS SELECT * FROM own',
      `DO $$ BEGIN ALTER TABLE ${name} ADD v int; END $$`,
      `INSERT INTO ${name} (v) SELECT 1 FROM pg_notify('channel', 'payload')`,
    );
    expect(await c.rows(`SELECT v FROM ${name}`)).toEqual([['1']]);
  });

  it('give a backslash the same meaning on all nodes with standard_conforming_strings = off', async () => {
    await run(
      String.raw`CREATE TEMP TABLE model (v text DEFAULT 'a\b')`,
      'SET standard_conforming_strings = off',
      'CREATE TABLE described (LIKE model INCLUDING DEFAULTS)',
      'CREATE TABLE parent (v text) PARTITION BY LIST (v)',
      `CREATE TABLE part PARTITION OF parent FOR VALUES IN ('a' || chr(92) || 'b')`,
    );
    expect(await c.rows(`SELECT pg_get_expr(adbin, 0) FROM pg_attrdef WHERE adrelid = 'described'::regclass`)).toEqual([
      [String.raw`'a\b'::text`],
    ]);
    expect(await c.rows(`SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE oid = 'part'::regclass`)).toEqual([
      [String.raw`FOR VALUES IN ('a\b')`],
    ]);
  });

  it('do not keep a table from the other nodes by multimaster.ddl', async () => {
    await run(
      `DO $$ BEGIN PERFORM set_config('multimaster.ddl', 'x', true); CREATE TABLE nested (a int); END $$`,
      'CREATE TEMP TABLE model (a int)',
      `SET multimaster.ddl = 'x'`,
      'CREATE TABLE alike (LIKE model)',
    );
    expect(await c.rows(`SELECT to_regclass('nested'), to_regclass('alike')`)).toEqual([['nested', 'alike']]);
  });

  it.each(['enter_temporary_schema()', `open_view_workshop('v', false)`])(
    'leave no schema behind: %s',
    async (call) => {
      await run('CREATE TEMP TABLE own (a int)');
      await expect(run(`SELECT multimaster.${call}`)).rejects.toMatchObject({ code: '42501' });
      expect(await c.rows(`SELECT nspname FROM pg_namespace WHERE nspname LIKE 'pgmm%'`)).toEqual([]);
    },
  );
});
