import pg from 'pg';
import { expect, it, onTestFinished } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { openClient } from '../../support/clients.ts';

const c = useCluster({ nodes: 2 });

it.each([
  [`CLUSTER t USING "it's"`, "it's"],
  [`CLUSTER t USING "it's"; CLUSTER t USING t_pkey`, 't_pkey'],
  ['CLUSTER t USING t_pkey; ALTER INDEX t_pkey RENAME TO renamed; INSERT INTO t VALUES (1, 1)', 'renamed'],
  ['REINDEX TABLE t; ALTER TABLE t ADD w int UNIQUE, CLUSTER ON t_pkey', 't_pkey'],
  ['CREATE MATERIALIZED VIEW m AS TABLE t; CREATE INDEX of_view ON m (k); CLUSTER m USING of_view', 'of_view'],
  ['CREATE TEMP TABLE x (k int PRIMARY KEY); CLUSTER x USING x_pkey; CLUSTER t USING t_pkey', 't_pkey'],
])('all nodes mark the index after a function has run %s', async (body, index) => {
  await c.on(1, 'DROP TABLE IF EXISTS t CASCADE', `CREATE TABLE t (k int PRIMARY KEY, v int CONSTRAINT "it's" UNIQUE)`);
  await c.on(1, `DO $$BEGIN ${body}; END$$`);
  const marked = `SELECT relname FROM pg_class c JOIN pg_index ON indexrelid = c.oid
    WHERE indisclustered AND relnamespace = 'public'::regnamespace`;
  expect(await c.rows(marked)).toEqual([[index]]);
});

it("the other nodes mark the index without running a user's function as a superuser", async () => {
  const uri = new URL(c.cluster.node(1).uri);
  uri.username = 'postgres';
  const admin = await openClient(uri.href);
  onTestFinished(async () => {
    await admin.query('DROP EVENT TRIGGER IF EXISTS watch');
    await admin.end();
  });
  const check = `IF rolsuper FROM pg_roles WHERE rolname = current_user THEN RAISE 'runs as %', current_user; END IF`;
  const index = pg.escapeIdentifier(`i"'$$; RAISE 'not quoted`);
  await c.on(
    1,
    'CREATE SCHEMA own',
    `CREATE FUNCTION own.f(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN ${check}; RETURN x; END$$`,
    `CREATE FUNCTION own.watch() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN ${check}; END$$`,
    'CREATE TABLE own.t (k int PRIMARY KEY CHECK (own.f(k) > own.f(0)))',
    'INSERT INTO own.t VALUES (1)',
    // PostgreSQL evaluates the constant call whenever it loads the index's expression.
    `CREATE INDEX ${index} ON own.t ((own.f(k) + own.f(1)))`,
  );
  await admin.query(`CREATE EVENT TRIGGER watch ON ddl_command_start WHEN TAG IN ('ALTER TABLE')
    EXECUTE FUNCTION own.watch()`);
  await admin.query('ALTER EVENT TRIGGER watch ENABLE ALWAYS');
  for (const sql of ['SELECT own.f(1)', `ALTER TABLE own.t CLUSTER ON ${index}`])
    await expect(admin.query(sql)).rejects.toThrow('runs as postgres');

  await c.on(1, `DO $body$BEGIN CLUSTER own.t USING ${index}; PERFORM multimaster.send_clustered_indexes(); END$body$`);
  const marked = `SELECT indisclustered FROM pg_index WHERE indrelid = 'own.t'::regclass AND NOT indisprimary`;
  expect(await c.rows(marked)).toEqual([['t']]);
});
