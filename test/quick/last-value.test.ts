import { beforeAll, describe, expect, it } from 'vitest';
import { endOf } from '../support/lease-cases.ts';
import { sessionOn } from '../support/other-sessions.ts';
import { useDatabase } from '../support/fixture.ts';
import { NO_LEASE } from '../support/running-cluster.ts';

const c = useDatabase({ asSuperuser: true });
const on = (node: number, user = 'postgres') => sessionOn(c.cluster.node(node), user);
const onAll = (sql: string, ...values: unknown[]) =>
  Promise.all(
    [1, 2, 3].map(async (node) => (await (await on(node)).rows(sql, ...values)).map(([first]) => String(first)).join()),
  );

beforeAll(async () => {
  await c.on(
    1,
    `CREATE ROLE ann LOGIN; CREATE SEQUENCE s; CREATE SEQUENCE "Down" INCREMENT -5; CREATE SEQUENCE unused`,
  );
  const taken = [];
  for (const node of [1, 3, 2]) taken.push(...(await c.on(node, `SELECT nextval('s') s, nextval('"Down"') down`)).rows);
  expect(taken.at(-1)).toEqual({ s: '3', down: '-11' });
});

describe('last_value on every node', () => {
  it.each([
    ['SELECT last_value, is_called FROM s', '3'],
    ['TABLE public.s', '3'],
    ['SELECT * FROM ONLY "Down"', '-11'],
    ['SELECT public.s.last_value + d.v FROM public . s, "Down" AS d (v)', '-8'],
    [`SELECT (SELECT CASE WHEN is_called THEN last_value END FROM s), 'é'`, '3'],
    [`SELECT pg_catalog.pg_sequence_last_value('s')`, '3'],
    ['SELECT last_value FROM pg_sequences ORDER BY sequencename', '-11,3,null'],
    ['SELECT concat(last_value, is_called) FROM unused', '1f'],
    ['WITH s AS (SELECT 9 AS last_value) TABLE s', '9'],
  ])('with %s', async (sql, expected) => {
    expect(await onAll(sql)).toEqual([expected, expected, expected]);
  });

  it.each([
    'PREPARE p AS SELECT last_value FROM s; EXECUTE p',
    'BEGIN; DECLARE c CURSOR FOR SELECT last_value FROM public.s; FETCH c; COMMIT',
    'SELECT last_value, tableoid FROM s',
    'SELECT last_value, PADDING FROM s',
    'SELECT last_value FROM multimaster.pg_sequences WHERE sequencename = chr(115)',
  ])('after another node has taken a value, with %s', async (sql) => {
    const [[last]] = await (await on(2)).rows(`SELECT setval('s', last_value + 1) FROM s`);
    const session = await on(1);
    const results = await session.client.query(sql.replace('PADDING', `'${'x'.repeat(70_000)}'`));
    const [row] = [results].flat().flatMap(({ rows }): unknown[] => rows);
    expect([row, session.notices]).toMatchObject([{ last_value: last as unknown }, []]);
    await session.rows(`SELECT setval('s', 3)`);
  });

  it('with parameters, and under an old snapshot', async () => {
    const reader = await on(1);
    await reader.rows('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT 1');
    for (const node of [1, 3]) await c.on(node, `SELECT nextval('s')`);
    expect(await reader.rows('SELECT last_value::int + $1 FROM s', 10)).toEqual([[15]]);
  });

  it('inside a function', async () => {
    await c.on(1, `CREATE FUNCTION seen() RETURNS bigint LANGUAGE sql AS 'SELECT last_value FROM "Down"'`);
    expect(await (await on(3)).rows('SELECT seen()::int')).toEqual([[-11]]);
  });

  it.each([
    ['a Query', 'SELECT last_value FROM SEQ', 'SELECT FUN(0)', 0],
    ['a batch', 'SELECT last_value FROM SEQ', 'SELECT FUN($1)', 0],
    ['a Query with nextval', `SELECT nextval('SEQ')`, 'SELECT FUN(0)', 1],
    ['a batch with nextval', `SELECT nextval('SEQ')`, 'SELECT FUN($1)', 1],
    ['a block', `SELECT nextval('SEQ')`, 'BEGIN | SELECT FUN(0) | COMMIT', 1],
    ['a batch in a block', `SELECT nextval('SEQ')`, 'BEGIN | SELECT FUN($1) | COMMIT', 1],
  ])('in a function that is called right after its creation, by %s', async (title, body, calls, step) => {
    const [writer, reader, name] = [await on(1), await on(3), title.replaceAll(' ', '_')];
    await writer.rows(`CREATE SEQUENCE ${name}`);
    for (let round = 0; round < 3; round++) {
      const [[last]] = await writer.rows(`SELECT nextval('${name}')::int`);
      const definition = `${name}${round}(int) RETURNS int LANGUAGE sql AS $$ ${body.replace('SEQ', name)} $$`;
      await writer.rows(`CREATE FUNCTION ${definition}`);
      const rows = [];
      for (const sql of calls.replace('FUN', `${name}${round}`).split(' | '))
        rows.push(...(await reader.rows(sql, ...(sql.includes('$1') ? [0] : []))));
      expect(rows).toEqual([[Number(last) + step]]);
    }
  });

  it('right after its creation, and after values without the write lease', async () => {
    await c.on(2, 'CREATE SEQUENCE fresh; CREATE SEQUENCE cached CACHE 10');
    expect(await onAll('SELECT last_value FROM fresh')).toEqual(['1', '1', '1']);
    for (const node of [3, 1]) await (await on(node)).rows(`${NO_LEASE}; SELECT nextval('fresh'), nextval('cached')`);
    expect(new Set(await onAll('TABLE fresh UNION ALL TABLE cached'))).toEqual(new Set(['2,20']));
  });

  it.each([
    [`SELECT setval('s', 77)`, 77],
    ['ALTER SEQUENCE "Down" RESTART; ALTER SEQUENCE s RESTART 40', 40],
    ['CREATE TEMP TABLE s AS SELECT 8 AS last_value', 8],
  ])("is the transaction's own after %s", async (sql, expected) => {
    const session = await on(1);
    await session.rows(`BEGIN; ${sql}`);
    expect(await session.rows('SELECT last_value::int FROM s')).toEqual([[expected]]);
    await session.rows('COMMIT');
  });

  it('with a name in another encoding', async () => {
    const [writer, reader] = [await on(1), await on(2)];
    for (const session of [writer, reader]) await session.rows('SET client_encoding = LATIN1');
    await writer.rows(`CREATE SEQUENCE "é"; SELECT nextval('é')`);
    expect(await reader.rows('SELECT last_value, is_called FROM public."é"')).toEqual([['1', true]]);
  });

  it('needs the privilege', async () => {
    const ann = await on(3, 'ann');
    expect(await endOf(ann.rows('TABLE fresh'))).toBe('42501');
    expect(await ann.rows('SELECT DISTINCT last_value FROM pg_sequences')).toEqual([[null]]);
    expect(await ann.rows(`SELECT * FROM multimaster.cluster_position('fresh'::regclass, 0, false)`)).toEqual([
      ['0', false],
    ]);
  });
});
