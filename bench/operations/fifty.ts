import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { queryOnce } from '../../test/support/query-once.ts';
import { count, inBlock, list, once, repeat, rows, SCHEMA, tables, type Operation } from './operation.ts';

/** The fifty operations whose geometric mean is reported. `size` multiplies the amounts of data. */
export const fifty = (size: number): Operation[] => [
  ...statements(size),
  ...largeChanges(size),
  ...schemaChanges(size),
  ...sessionFeatures(),
];

let unique = 0;

function statements(size: number): Operation[] {
  const setUp = rows(1000);
  const keys = (round: number): string => list(1000, (at) => round * 1000 + at);
  return [
    { name: '200 UPDATEs by key', setUp, run: repeat(200, (i) => `UPDATE t SET n = n + 1 WHERE id = ${i + 1}`) },
    { name: '200 UPDATEs that find no row', setUp, run: repeat(200, (i) => `UPDATE t SET n = 1 WHERE id = ${-i}`) },
    {
      name: '200 blocks that roll back',
      setUp,
      run: repeat(200, 'BEGIN', (i) => `INSERT INTO t VALUES (${-i})`, 'ROLLBACK'),
    },
    {
      name: "200 read-only blocks with a tenant's setting",
      setUp,
      run: repeat(200, 'BEGIN', `SELECT set_config('app.tenant', '7', true)`, 'SELECT * FROM t WHERE id = 7', 'COMMIT'),
    },
    {
      name: '200 reads through a function',
      setUp: `${setUp}; CREATE FUNCTION f(int) RETURNS text LANGUAGE plpgsql
        AS 'BEGIN RETURN (SELECT v FROM t WHERE id = $1); END'`,
      run: repeat(200, (i) => `SELECT f(${i})`),
    },
    {
      name: '200 reads with new texts of 4 kB',
      setUp,
      run: repeat(200, () => `SELECT ${list(150, (at) => `t.v AS column_${at}_${++unique}`)} FROM t WHERE id = 7`),
    },
    {
      name: '20 reads with 10,000 listed keys',
      setUp,
      run: repeat(20, () => `SELECT count(*) FROM t WHERE id IN (${list(10_000, () => ++unique)})`),
    },
    {
      name: '20 UPDATEs with 1,000 listed keys in blocks',
      setUp: rows(20_000),
      run: repeat(20, 'BEGIN', (i) => `UPDATE t SET n = 1 WHERE id IN (${keys(i)})`, 'COMMIT'),
    },
    {
      name: '20 INSERTs of 1,000 rows with parameters',
      setUp: rows(0),
      run: async (session) => {
        const sql = `INSERT INTO t (id, v) VALUES ${list(1000, (at) => `($${2 * at + 1}, $${2 * at + 2})`)}`;
        for (let i = 0; i < 20; i++)
          await session.query(sql, Array.from({ length: 1000 }, (_, at) => [i * 1000 + at, 'text']).flat());
      },
    },
    {
      name: '20 upserts of 1,000 rows',
      setUp: rows(10_000),
      run: repeat(
        20,
        (i) => `INSERT INTO t VALUES ${list(1000, (at) => `(${i * 1000 + at}, 1, 'x')`)}
          ON CONFLICT (id) DO UPDATE SET n = t.n + 1`,
      ),
    },
    {
      name: `${count(500 * size)} savepoints with an INSERT in one block`,
      setUp: rows(0),
      run: inBlock(
        repeat(
          500 * size,
          (i) => `SAVEPOINT s${i}`,
          (i) => `INSERT INTO t VALUES (${i})`,
          (i) => `RELEASE s${i}`,
        ),
      ),
    },
    {
      name: '100 SERIALIZABLE blocks',
      setUp,
      run: repeat(
        100,
        'BEGIN ISOLATION LEVEL SERIALIZABLE',
        'SELECT n FROM t WHERE id = 1',
        'UPDATE t SET n = n + 1 WHERE id = 2',
        'COMMIT',
      ),
    },
    {
      name: '100 jobs with SKIP LOCKED',
      setUp,
      run: repeat(
        100,
        'BEGIN',
        'SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED',
        (i) => `DELETE FROM t WHERE id = ${i + 1}`,
        'COMMIT',
      ),
    },
    {
      name: '100 UPDATEs of a row with 200 columns',
      setUp: `CREATE TABLE t (id int PRIMARY KEY, ${list(200, (at) => `c${at} numeric DEFAULT 1.5`)});
        INSERT INTO t VALUES (1)`,
      run: repeat(100, (i) => `UPDATE t SET c${i} = 2 WHERE id = 1`),
    },
    {
      name: 'a script of 20,000 INSERTs in one block',
      setUp: rows(0),
      run: ({ uri }) => {
        const input = `BEGIN; ${list(20_000, (at) => `INSERT INTO t VALUES (${at}, 0, 'x');`, '\n')} COMMIT;`;
        return Promise.resolve(execFileSync('psql', ['-Xq', '-v', 'ON_ERROR_STOP=1', uri], { input }));
      },
    },
  ];
}

function largeChanges(size: number): Operation[] {
  const [many, half, megabytes] = [200_000 * size, 100_000 * size, 20 * size];
  const family = `CREATE TABLE p (id int PRIMARY KEY);
    CREATE TABLE t (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE); CREATE INDEX ON t (p);
    INSERT INTO p SELECT generate_series(1, ${half / 5})`;
  const children = `INSERT INTO t SELECT i, 1 + i % ${half / 5} FROM generate_series(1, ${half}) i`;
  const partition = (at: number): string =>
    `CREATE TABLE t${at} PARTITION OF t FOR VALUES WITH (MODULUS 200, REMAINDER ${at})`;
  return [
    {
      name: '20 UPDATEs of a jsonb value of 1 MB',
      setUp: `CREATE TABLE t (id int PRIMARY KEY, d jsonb);
        INSERT INTO t SELECT 1, jsonb_object_agg(i, md5(i::text)) FROM generate_series(1, 25000) i`,
      run: repeat(20, (i) => `UPDATE t SET d = jsonb_set(d, '{1}', '${i}') WHERE id = 1`),
    },
    {
      name: `a bytea value of ${megabytes} MB`,
      setUp: 'CREATE TABLE t (id int PRIMARY KEY, b bytea)',
      run: (session) => session.query('INSERT INTO t VALUES (1, $1)', [randomBytes(megabytes * 1e6)]),
    },
    {
      name: `a large object of ${megabytes} MB`,
      run: async (session) => {
        const [{ oid }] = await session.query('SELECT lo_from_bytea(0, $1) AS oid', [randomBytes(megabytes * 1e6)]);
        await session.query('SELECT lo_unlink($1)', [oid]);
      },
    },
    {
      name: `INSERT of ${count(many)} rows`,
      setUp: rows(0),
      run: once(`INSERT INTO t SELECT i, 0, md5(i::text) FROM generate_series(1, ${many}) i`),
    },
    { name: `UPDATE of ${count(many)} rows`, setUp: rows(many), run: once('UPDATE t SET n = 1') },
    { name: `DELETE of ${count(many)} rows`, setUp: rows(many), run: once('DELETE FROM t') },
    { name: `INSERT of ${count(half)} rows with a foreign key`, setUp: family, run: once(children) },
    {
      name: `DELETE that cascades to ${count(half)} rows`,
      setUp: `${family}; ${children}; ANALYZE p, t`,
      run: once('DELETE FROM p'),
    },
    {
      name: `INSERT of ${count(half / 2)} rows into 200 partitions`,
      setUp: `CREATE TABLE t (id int PRIMARY KEY) PARTITION BY HASH (id); ${list(200, partition, ';')}`,
      run: once(`INSERT INTO t SELECT generate_series(1, ${half / 2})`),
    },
    { name: `CREATE TABLE AS with ${count(many)} rows`, setUp: rows(many), run: once('CREATE TABLE u AS TABLE t') },
    {
      name: `REFRESH of a view with ${count(half)} rows`,
      setUp: `${rows(half)}; CREATE MATERIALIZED VIEW m AS TABLE t`,
      run: once('REFRESH MATERIALIZED VIEW m'),
    },
    {
      name: `ADD COLUMN with a random default, ${count(half)} rows`,
      setUp: rows(half),
      run: once('ALTER TABLE t ADD u uuid DEFAULT gen_random_uuid()'),
    },
    {
      name: `ALTER TYPE to bigint, ${count(many)} rows`,
      setUp: rows(many),
      run: once('ALTER TABLE t ALTER n TYPE bigint'),
    },
    {
      name: `CREATE INDEX CONCURRENTLY, ${count(many)} rows`,
      setUp: rows(many),
      run: once('CREATE INDEX CONCURRENTLY ON t (v)'),
    },
  ];
}

function schemaChanges(size: number): Operation[] {
  const setUp = rows(10);
  const create = (i: number): string => `CREATE TABLE t${i} (id serial PRIMARY KEY, v text)`;
  return [
    { name: '50 CREATE TABLEs', run: repeat(50, create) },
    { name: `${50 * size} CREATE TABLEs in one block`, run: inBlock(repeat(50 * size, create)) },
    { name: '50 ADD COLUMNs', setUp, run: repeat(50, (i) => `ALTER TABLE t ADD c${i} int`) },
    { name: '50 COMMENTs', setUp, run: repeat(50, (i) => `COMMENT ON TABLE t IS '${i}'`) },
    {
      name: '50 CREATE FUNCTIONs',
      run: repeat(50, (i) => `CREATE FUNCTION f${i}() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'`),
    },
    { name: '50 schema statements that do nothing', setUp, run: repeat(50, 'CREATE TABLE IF NOT EXISTS t (id int)') },
    {
      name: '10 TRUNCATEs of 30 tables that restart their IDs',
      setUp: tables(30),
      run: repeat(10, `TRUNCATE ${list(30, (at) => `t${at}`)} RESTART IDENTITY`),
    },
    {
      name: `GRANT on ${count(100 * size)} tables`,
      setUp: tables(100 * size),
      run: once(`GRANT SELECT ON ALL TABLES IN SCHEMA ${SCHEMA} TO pg_monitor`),
    },
    {
      name: `DROP of a schema with ${count(100 * size)} tables`,
      setUp: tables(100 * size),
      run: once(`DROP SCHEMA ${SCHEMA} CASCADE`),
    },
    { name: '10 roles created and dropped', run: repeat(10, 'CREATE ROLE brief', 'DROP ROLE brief') },
    { name: 'a database created and dropped', run: repeat(1, 'CREATE DATABASE brief', 'DROP DATABASE brief') },
  ];
}

const sessionFeatures = (): Operation[] => [
  {
    name: 'the first INSERT into each of 50 tables',
    setUp: tables(50),
    run: repeat(50, (i) => `INSERT INTO t${i} (v) VALUES ('x')`),
  },
  { name: '50 calls of setval()', setUp: tables(50), run: repeat(50, (i) => `SELECT setval('t${i}_id_seq', 1000)`) },
  { name: '200 calls of nextval()', setUp: 'CREATE SEQUENCE s', run: repeat(200, `SELECT nextval('s')`) },
  {
    name: '50 temporary tables, filled and dropped',
    run: repeat(50, 'CREATE TEMP TABLE x (a int)', 'INSERT INTO x VALUES (1)', 'DROP TABLE x'),
  },
  {
    name: '200 INSERTs into a temporary table',
    setUp: 'CREATE TEMP TABLE x (a int)',
    run: repeat(200, 'INSERT INTO x VALUES (1)'),
  },
  {
    name: '100 advisory locks, taken and released',
    run: repeat(
      100,
      (i) => `SELECT pg_advisory_lock(${i})`,
      (i) => `SELECT pg_advisory_unlock(${i})`,
    ),
  },
  { name: '100 NOTIFYs', run: repeat(100, `NOTIFY c, 'x'`) },
  {
    name: 'a procedure with 100 COMMITs',
    setUp: `${rows(100)}; CREATE PROCEDURE p() LANGUAGE plpgsql
      AS 'BEGIN FOR i IN 1..100 LOOP UPDATE t SET n = 1 WHERE id = i; COMMIT; END LOOP; END'`,
    run: once('CALL p()'),
  },
  { name: '200 DISCARD ALLs', run: repeat(200, 'DISCARD ALL') },
  {
    name: '50 connections with one read',
    run: async ({ uri }) => {
      for (let i = 0; i < 50; i++) await queryOnce(uri, 'SELECT 1');
    },
  },
];
