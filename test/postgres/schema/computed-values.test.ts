// A replayed statement evaluates its expressions again. No node may keep anything that it derived from its own result.
import { beforeAll, beforeEach, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';

const c = useCluster({ nodes: 2, asSuperuser: true });

const inBlock = (sql: string): string => `DO $do$ BEGIN ${sql}; END $do$`;

beforeAll(() => c.on(1, 'CREATE EXTENSION amcheck', 'CREATE EXTENSION btree_gist'));

beforeEach(async () => {
  for (const client of c.clients) await client.query('RESET ALL; SET synchronous_commit = remote_apply');
  await c.on(
    1,
    'DROP SCHEMA IF EXISTS s CASCADE; CREATE SCHEMA s',
    'CREATE TABLE s.t (id int PRIMARY KEY, body bytea); CREATE TABLE s.counter (id int PRIMARY KEY, n int)',
    `INSERT INTO s.t SELECT generate_series(1, 3), 'x'; INSERT INTO s.counter VALUES (1, 0)`,
  );
});

it.each([
  'ALTER TABLE s.t DROP CONSTRAINT t_pkey, ADD at timestamptz DEFAULT now(), ADD PRIMARY KEY (id, at)',
  inBlock('ALTER TABLE s.t ADD at timestamptz DEFAULT now(), ADD UNIQUE (at, id)'),
  `ALTER TABLE s.t ADD at timestamptz DEFAULT 'now', ADD UNIQUE (id) INCLUDE (at)`,
  'CREATE DOMAIN s.stamp AS timestamptz DEFAULT now(); ALTER TABLE s.t ADD at s.stamp, ADD UNIQUE (at, id)',
  'ALTER TABLE s.t ADD pid int DEFAULT pg_backend_pid(), ADD EXCLUDE ((id + pid) WITH =)',
  `ALTER TABLE s.t ADD port int DEFAULT pg_backend_pid(), ADD EXCLUDE (id WITH =) WHERE (port = @pid)`,
  `CREATE TABLE s.p (id int) PARTITION BY HASH (id);
    CREATE TABLE s.p0 PARTITION OF s.p FOR VALUES WITH (MODULUS 1, REMAINDER 0); INSERT INTO s.p VALUES (1);
    ALTER TABLE s.p ADD at timestamptz DEFAULT now(), ADD PRIMARY KEY (id, at)`,
])('every index has all rows after %s', async (sql) => {
  const { rows } = await c.on(1, 'SELECT pg_backend_pid() AS pid');
  await c.on(1, sql.replace('@pid', String(rows[0]['pid'])));
  const checked = await c.rows(`SELECT bt_index_check(oid, heapallindexed => true) FROM pg_class
    WHERE relnamespace = 's'::regnamespace AND relkind = 'i'`);
  expect(checked.length).toBeGreaterThan(1);
  await c.expectSame();
});

it.each([
  [`text DEFAULT current_setting('app.author', true)`, 'ann'],
  [`s.label DEFAULT current_setting('app.author', true)`, 'ann'],
  [`text DEFAULT current_setting('app.author', true), ADD UNIQUE (id, author)`, 'ann'],
  [`text DEFAULT current_setting('app.absent', true)`, null],
  ['timestamptz, ALTER author SET DEFAULT now()', null],
])("old rows get the origin's value of a column %s", async (definition, value) => {
  await c.on(1, `SET app.author = 'ann'`, 'CREATE DOMAIN s.label AS text');
  await c.on(1, `ALTER TABLE s.t ADD author ${definition}`);
  expect(await c.rows('SELECT DISTINCT author FROM s.t')).toEqual([[value]]);
  await c.rows(`SELECT bt_index_check(indexrelid, true) FROM pg_index WHERE indrelid = 's.t'::regclass`);
});

// Each case has its own setting, because a setting stays defined in a backend that has used it once.
it.each([
  [`ALTER TABLE s.t ADD n int NOT NULL DEFAULT current_setting('app.n1')::int`],
  [`ALTER TABLE s.t ADD n int DEFAULT current_setting('App.N2')::int + 0 * random()`],
  [`ALTER TABLE s.t ADD n int DEFAULT 7 CHECK (n = current_setting('app.n3')::int)`],
  [inBlock(`ALTER TABLE s.t ADD n int DEFAULT current_setting('app.n4')::int`)],
  [inBlock(`EXECUTE 'ALTER TABLE s.t ADD n int DEFAULT current_setting(''app.n5'')::int'`)],
  [`CREATE DOMAIN s.tenant int DEFAULT current_setting('app.n6')::int; ALTER TABLE s.t ADD n s.tenant`],
  [
    `CREATE FUNCTION s.inner() RETURNS int STABLE RETURN current_setting('app.n7')::int;
      CREATE FUNCTION s."Outer"() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN s.inner(); END';
      ALTER TABLE s.t ADD n int DEFAULT s."Outer"()`,
  ],
  [`ALTER TABLE s.t ADD n text; ALTER TABLE s.t ALTER n TYPE int USING current_setting('app.n8')::int`],
  [
    `CREATE DOMAIN s.tenant int; ALTER TABLE s.t ADD n s.tenant DEFAULT 7`,
    `ALTER DOMAIN s.tenant ADD CHECK (VALUE = current_setting('app.n9')::int)`,
  ],
  [
    `ALTER TABLE s.t ADD n int DEFAULT 7, ADD CONSTRAINT k CHECK (n = current_setting('app.n0')::int) NOT VALID`,
    'ALTER TABLE s.t VALIDATE CONSTRAINT k',
  ],
])('a replay has the custom setting of %s', async (...statements) => {
  await c.on(1, `SET ${/app\.n\d/i.exec(statements.join())![0]} = 7`, ...statements);
  expect(await c.rows('SELECT DISTINCT n::text FROM s.t')).toEqual([['7']]);
});

it.each(['author', 'COLUMN IF NOT EXISTS "a ""b"'])('ADD %s is refused if only the origin gets null', async (name) => {
  const add = `ALTER TABLE s.t ADD ${name} text DEFAULT nullif(current_setting('application_name'), 'migration')`;
  const refusal = await c.refusal(1, 'SET application_name = migration', add);
  expect(refusal).toMatchObject({ code: '0A000', message: expect.stringMatching(/null on one node/) as string });
});

it("a rewrite in the same statement sends the origin's null", async () => {
  await c.on(1, `CREATE DOMAIN s.label AS text DEFAULT nullif(current_setting('application_name'), 'migration')`);
  await c.on(1, 'SET application_name = migration', 'ALTER TABLE s.t ADD author s.label, ALTER id TYPE bigint');
  expect(await c.rows('SELECT DISTINCT author FROM s.t')).toEqual([[null]]);
});

const calling = (body: string): string =>
  `CREATE FUNCTION s.f() RETURNS int LANGUAGE plpgsql AS $$ BEGIN ${body}; RETURN 1; END $$`;

it.each([
  ['ALTER TABLE s.t ALTER body TYPE oid USING lo_from_bytea(0, body)'],
  ['ALTER TABLE s.t ADD content oid DEFAULT lo_create(0)'],
  [inBlock('ALTER TABLE s.t ALTER body TYPE oid USING lo_from_bytea(0, body)')],
  [calling('INSERT INTO s.counter SELECT max(id) + 1 FROM s.counter'), 'ALTER TABLE s.t ADD n int DEFAULT s.f()'],
  [calling('UPDATE s.counter SET n = n + 1'), inBlock('ALTER TABLE s.t ADD n int DEFAULT s.f()')],
  [calling('DELETE FROM s.counter WHERE random() < 2'), 'ALTER TABLE s.t ALTER id TYPE bigint USING id + s.f()'],
])('a rewrite whose writes the other nodes would repeat is refused: %s', async (...statements) => {
  const refusal = await c.refusal(1, ...statements);
  expect(refusal).toMatchObject({ code: '0A000', message: expect.stringMatching(/cannot be rewritten/) as string });
});

it('a rewrite may follow a write of the same transaction', async () => {
  await c.on(1, `SELECT lo_from_bytea(0, 'x')`, 'DELETE FROM s.counter', 'ALTER TABLE s.t ADD r real DEFAULT random()');
  await c.expectSame();
});

const RANDOM = 'ALTER TABLE s.t ADD r real DEFAULT random()';
const without = (sql: string): string =>
  inBlock(`SET LOCAL event_triggers = off; ${sql}; SET LOCAL event_triggers = on`);

it.each([
  ['SET LOCAL event_triggers = off', RANDOM],
  ['SET LOCAL event_triggers = off', 'CREATE UNLOGGED TABLE s.u AS SELECT 1'],
  ['SET LOCAL event_triggers = off', inBlock(RANDOM)],
  [without(RANDOM)],
  [without('DROP TABLE s.counter')],
  [without('DROP TABLE s.counter'), 'CREATE TABLE s.later ()'],
  ['CREATE TABLE s.earlier ()', without('ALTER TABLE s.t DROP CONSTRAINT t_pkey')],
  [without(`COMMENT ON TABLE s.t IS 'x'`)],
  [without('ALTER TABLE s.t ALTER body TYPE bytea USING random()::text::bytea')],
])('a schema statement without event triggers does not commit: %s; %s', async (...statements) => {
  expect((await c.refusal(1, ...statements))?.code).toMatch(/^(0A000|XX001)$/);
});

it('a broken event trigger can be dropped without event triggers', async () => {
  await c.on(
    1,
    `CREATE FUNCTION s.broken() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE data_exception; END'`,
  );
  await c.on(1, 'CREATE EVENT TRIGGER broken ON ddl_command_start EXECUTE FUNCTION s.broken()');
  await c.on(1, 'SET LOCAL event_triggers = off', 'DROP EVENT TRIGGER broken', 'DELETE FROM s.counter');
  expect(await c.rows(`SELECT FROM pg_event_trigger WHERE evtname = 'broken'`)).toEqual([]);
});

it('a statement that was refused without event triggers reaches no node', async () => {
  const client = await c.connect(1);
  await client.query('BEGIN; SET LOCAL event_triggers = off; SAVEPOINT a');
  await expect(client.query('DROP TABLE s.t')).rejects.toMatchObject({ code: '0A000' });
  await client.query('ROLLBACK TO a; DELETE FROM s.t WHERE id = 1; COMMIT');
  expect(await c.rows('SELECT count(*) FROM s.t')).toEqual([['2']]);
});

it('REINDEX commits in a block although the names of TOAST indexes differ', async () => {
  await c.on(2, 'CREATE TEMPORARY TABLE uses_oids (v text)');
  await c.on(1, 'CREATE TABLE s.wide (v text)');
  const toast = `SELECT reltoastrelid::regclass::text FROM pg_class WHERE oid = 's.wide'::regclass`;
  expect((await c.on(1, toast)).rows).not.toEqual((await c.on(2, toast)).rows);
  expect(await c.refusal(1, 'REINDEX TABLE s.wide', 'DELETE FROM s.counter')).toBeUndefined();
});

const VIRTUAL = 'ALTER TABLE s.counter ADD twice int GENERATED ALWAYS AS (2 * n)';
const FULL = 'ALTER TABLE s.counter REPLICA IDENTITY FULL';

it.each([
  [VIRTUAL, FULL],
  [FULL, VIRTUAL],
])('a table with a key can be updated after %s; %s', async (...statements) => {
  await c.each(...statements, 'UPDATE s.counter SET n = 2');
  expect(await c.rows('SELECT twice FROM s.counter')).toEqual([['4']]);
  await c.each('ALTER TABLE s.counter DROP twice', FULL);
  expect(await c.rows(`SELECT relreplident FROM pg_class WHERE oid = 's.counter'::regclass`)).toEqual([['f']]);
});
