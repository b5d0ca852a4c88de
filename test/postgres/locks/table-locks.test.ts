import { afterAll, beforeAll, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { resolveLocks } from '../../../src/replication/apply/locks/table-users.ts';
import type { Gid } from '../../../src/runtime/ids.ts';
import { classify } from '../../../src/sql/classify.ts';
import { STRONG_MODES } from '../../../src/sql/schema/lock-modes.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';

let server: TestPostgres;
let client: ControlClient;

beforeAll(async () => {
  await loadParser();
  server = await startPostgres();
  const { host, port } = server;
  client = new ControlClient({ host, port, user: 'postgres', database: 'postgres', applicationName: 'test' });
  await client.connect();
  await installCatalog(client, { nodeId: 1, stride: 16 });
  // As in a replay, the event triggers take their locks, but send nothing.
  await client.ask('SET session_replication_role = replica');
  await client.ask(`CREATE ROLE stranger; CREATE SCHEMA "Shop"; CREATE TABLE public.t ();
    SET search_path = "Shop", public;
    CREATE TABLE t (id int PRIMARY KEY, n int CONSTRAINT positive CHECK (n > 0)); CREATE INDEX by_n ON t (n);
    CREATE TABLE child (id int CONSTRAINT of_t REFERENCES t); CREATE TABLE loose (id int);
    CREATE TABLE parts (id int) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parts FOR VALUES IN (1);
    CREATE VIEW v AS SELECT 1; CREATE MATERIALIZED VIEW m AS SELECT 1; CREATE POLICY p ON t USING (true);
    CREATE SCHEMA typed; CREATE TYPE typed.state AS ENUM ('a'); CREATE TYPE typed.pair AS (s typed.state[]);
    CREATE TABLE typed.pairs (p typed.pair)`);
});
afterAll(() => client.end().finally(() => server.stop()));

const foresee = (sql: string) => classify(sql)![0].kind.tables;

async function foreseen(sql: string, role = 'postgres'): Promise<Record<string, string>> {
  const { locks = [], when = 'first' } = foresee(sql) ?? {};
  const session = { gid: '' as Gid, database: '', backend: 0, role, searchPath: '"$user", "Shop", public' };
  const { all } = await resolveLocks(client, { ...session, locks, when, limit: undefined, mayQueue: true });
  return Object.fromEntries(all.toSorted(([, a], [, b]) => STRONG_MODES.indexOf(a) - STRONG_MODES.indexOf(b)));
}

/** Returns the strongest lock that the statement takes on each existing relation. */
async function taken(sql: string): Promise<Record<string, string>> {
  await client.ask(`BEGIN; CREATE TEMP TABLE before AS
    SELECT oid, format('%s.%I', relnamespace::regnamespace, relname) AS name
    FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm'); ${sql}`);
  const { rows } = await client.ask<{ name: string; mode: string }>(
    `SELECT name, m.mode FROM pg_locks l JOIN before ON oid = relation, unnest($1::text[]) WITH ORDINALITY m (mode, n)
     WHERE pid = pg_backend_pid() AND upper(l.mode) = replace(m.mode, ' ', '') || 'LOCK' ORDER BY n`,
    [STRONG_MODES],
  );
  await client.ask('ROLLBACK');
  return Object.fromEntries(rows.map(({ name, mode }) => [name, mode]));
}

it.each([
  ...[
    'ADD c int',
    'DROP n',
    'ALTER n TYPE bigint',
    'ALTER n SET NOT NULL',
    'ALTER n SET STATISTICS 5',
    'RENAME TO u',
    'SET (fillfactor = 50)',
    'RESET (fillfactor)',
    'ALTER n SET (n_distinct = 1)',
    'CLUSTER ON by_n',
    'OWNER TO stranger',
    'VALIDATE CONSTRAINT positive',
    'DISABLE TRIGGER USER',
    'DISABLE TRIGGER USER, ADD c int',
    'ENABLE ROW LEVEL SECURITY',
  ].map((command) => `ALTER TABLE t ${command}`),
  ...[
    'ADD c int',
    'RENAME id TO k',
    'RENAME TO u',
    'ALTER id SET DEFAULT 1',
    'DETACH PARTITION part',
    'ATTACH PARTITION loose FOR VALUES IN (2)',
    'ADD FOREIGN KEY (id) REFERENCES t',
  ].map((command) => `ALTER TABLE parts ${command}`),
  ...[
    'TABLE child',
    'TABLE part',
    'TABLE parts, public.t',
    'INDEX by_n',
    'VIEW v',
    'POLICY p ON t',
    'TABLE IF EXISTS none_',
    'SCHEMA "Shop" CASCADE',
  ].map((object) => `DROP ${object}`),
  ...['ROW EXCLUSIVE', ...STRONG_MODES].map((mode) => `LOCK t, parts IN ${mode} MODE`),
  'LOCK ONLY parts',
  'ALTER SCHEMA typed RENAME TO other',
  `ALTER TYPE typed.state RENAME VALUE 'a' TO 'b'`,
  `ALTER TYPE typed.state ADD VALUE 'b'`,
  'ALTER TYPE typed.pair ADD ATTRIBUTE n int',
  'ALTER TABLE child DROP CONSTRAINT of_t',
  'ALTER TABLE loose SET SCHEMA public',
  'ALTER INDEX by_n RENAME TO i',
  'CREATE INDEX ON parts (id)',
  'CREATE TABLE u (id int REFERENCES t)',
  'CREATE TABLE u () INHERITS (t)',
  'CREATE TABLE u PARTITION OF parts FOR VALUES IN (3)',
  'CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()',
  'CREATE OR REPLACE VIEW v AS SELECT 2',
  'REFRESH MATERIALIZED VIEW m',
  'TRUNCATE t CASCADE',
  'DO $$ BEGIN PERFORM FROM child; IF true THEN CREATE INDEX ON t (n); END IF; TRUNCATE loose; END $$',
  `DO $$ BEGIN EXECUTE format('ALTER TABLE %I ADD c int', 'loose'); END $$`,
])('predicts the locks that PostgreSQL takes for %s', async (sql) => {
  expect(await foreseen(sql)).toEqual(await taken(sql));
});

it('leaves out the tables that the role may not lock', async () => {
  expect(await foreseen('DROP TABLE public.t', 'stranger')).toEqual({});
});

it.each([
  ['TRUNCATE t', 'first'],
  ['DO $$ BEGIN DROP TABLE IF EXISTS t; END $$', 'later'],
  ['DO $$ BEGIN IF false THEN TRUNCATE t; END IF; END $$', 'perhaps'],
  ['DO $$ BEGIN TRUNCATE t; EXCEPTION WHEN lock_not_available THEN END $$', 'perhaps'],
  ['CREATE TABLE IF NOT EXISTS u (id int REFERENCES t)', 'perhaps'],
])('expects the locks of %s %s', (sql, when) => {
  expect(foresee(sql)?.when).toBe(when);
});
