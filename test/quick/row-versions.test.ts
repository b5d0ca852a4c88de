// Each server has its own xmin and ctid, so another node's value would find no row or the wrong one.
import { beforeEach, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

const c = useDatabase();
const valueOf = async (node: number, sql: string) =>
  String(Object.values((await c.client(node).query<object>(sql)).rows[0])[0]);
const outcome = (node: number, sql: string, values?: unknown[]) =>
  c
    .client(node)
    .query(sql, values)
    .then(
      ({ rowCount }) => rowCount,
      (error: unknown) => (error as { code: string }).code,
    );

beforeEach(() =>
  c.run(
    'DROP TABLE IF EXISTS t',
    'CREATE TABLE t (id int PRIMARY KEY, v int) PARTITION BY HASH (id)',
    'CREATE TABLE "Tä" PARTITION OF t FOR VALUES WITH (MODULUS 1, REMAINDER 0)',
    'INSERT INTO t VALUES (1, 0), (2, 0)',
  ),
);

it.each([
  ['SELECT ctid FROM t WHERE id = 1', 'DELETE FROM t WHERE ctid = $1'],
  ['SELECT b."xmin" FROM t AS b WHERE id = 1', 'UPDATE t SET v = 1 WHERE id = 1 AND xmin = $1 RETURNING xmin'],
  ['UPDATE t SET v = 2 WHERE id = 1 RETURNING XMIN::text', 'SELECT FROM t WHERE $1 = xmin::text'],
  ['SELECT array_agg(ctid)::text FROM "Tä" WHERE id = 1', 'DELETE FROM t WHERE ctid = ANY ($1)'],
  ['SELECT xmin FROM t', 'WITH u AS (UPDATE t SET v = 1 WHERE id = 1 AND xmin = $1 RETURNING 1) TABLE u'],
  [
    'WITH i AS (INSERT INTO t VALUES (3, 0) RETURNING ctid AS place) TABLE i',
    'WITH d AS (DELETE FROM t WHERE ctid = $1 RETURNING id) SELECT FROM d',
  ],
  ['SELECT ctid FROM t', 'MERGE INTO t USING (SELECT) s ON t.ctid = $1 WHEN MATCHED THEN DELETE'],
  [
    'SELECT * FROM (SELECT ctid AS place FROM t WHERE id = 2) s',
    'DELETE FROM "Tä" WHERE ctid IN (SELECT unnest(ARRAY[$1::tid]))',
  ],
])('the result of %s works only on its own node', async (read, use) => {
  const value = await valueOf(1, read);
  expect(await outcome(2, use, [value])).toBe('0A000');
  expect(await outcome(3, use.replace('$1', `'${value}'`))).toBe('0A000');
  expect(await outcome(1, use, [value])).toBe(1);
});

it('with readers on two nodes, a value works only in the transaction that has read it', async () => {
  const [READ, USE] = ['SELECT ctid FROM t WHERE id = 1', 'UPDATE t SET v = 1 WHERE ctid = $1'];
  await valueOf(1, READ);
  await c.client(2).query('BEGIN');
  expect(await outcome(2, USE, [await valueOf(2, READ)])).toBe(1);
  await c.client(2).query('COMMIT');
  for (const node of [1, 2]) expect(await outcome(node, USE, [await valueOf(node, READ)])).toBe('0A000');
});

it('after a minute, the node that has read last can use its values', async () => {
  const [READ, USE] = ['SELECT ctid FROM t WHERE id = 1', 'SELECT FROM t WHERE ctid = $1'];
  const old = await valueOf(1, READ);
  await (await c.direct(2)).query(`UPDATE multimaster.row_version_report SET reported_at = now() - interval '61 s'`);
  expect(await outcome(2, USE, [old])).toBe('0A000');
  expect(await outcome(2, USE, [await valueOf(2, READ)])).toBe(1);
});

it.each([
  'UPDATE t SET v = 1 WHERE ctid = (SELECT ctid FROM t WHERE id = 1 FOR UPDATE SKIP LOCKED) RETURNING *',
  'WITH job AS (SELECT ctid AS place FROM t LIMIT 1) UPDATE t SET v = 1 FROM job WHERE ctid = place RETURNING id',
  'SELECT max(age(xmin)) FROM t WHERE age(xmin) < 1000',
  'SELECT xmin FROM (SELECT min(id) AS xmin FROM t) box WHERE xmin > 0',
  `SELECT xmin FROM pg_class WHERE xmin::text <> '0' LIMIT 1`,
])('%s runs on every node', async (sql) => {
  await valueOf(1, 'SELECT ctid FROM t');
  for (const node of [2, 3, 1]) expect(await outcome(node, sql)).toBe(1);
  expect(await outcome(1, `SELECT FROM t WHERE ctid = '(9,9)'`)).toBe(0);
});
