import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { cleanUpLater } from '../../support/cleanup.ts';
import { useCluster } from '../../support/fixture.ts';
import { installedBin } from '../../support/postgres.ts';
import { describe as lines, RawClient, send } from './session-raw.ts';

// Only the oldest version allows both writes.
const c = useCluster({ nodes: 2, asSuperuser: true, postgresBin: installedBin });

/** READ ONLY does not stop EXPLAIN ANALYZE CREATE TABLE AS, nor a write of a large object on PostgreSQL 15. */
const WRITES = {
  table: `EXECUTE 'EXPLAIN ANALYZE CREATE TABLE leaked_' || current_setting('application_name') || ' AS SELECT 1'`,
  object: `PERFORM lo_create(current_setting('application_name')::oid)`,
};
const STATE = `SELECT relname::text FROM pg_class WHERE relname = 'leaked_' || $1
  UNION ALL SELECT oid::text FROM pg_largeobject_metadata WHERE oid::text = $1`;
let lastNumber = 0;

/** Names as they are declared, and as they are called. */
const ODD_NAMES = [
  ['a name with a space', '"has space $"', '"has space $"'],
  ['a name with a quotation mark', '"has "" $"', '"has "" $"'],
  ['a truncated name', `$_${'x'.repeat(63)}`, `$_${'x'.repeat(70)}`],
  ['a name that is folded in part', 'Äpfel_$', 'ÄPFEL_$'],
  ['an escaped name', 'escaped_$', String.raw`U&"\0065scaped_$"`],
] as const;

const queries = (...texts: string[]): Buffer[][] => texts.map((text) => [send.query(text)]);

async function connect(): Promise<{ number: string; run: (requests: Buffer[][]) => Promise<string[]> }> {
  const number = String(++lastNumber);
  const client = await RawClient.connect(Number(new URL(c.cluster.node(1).uri).port), { application_name: number });
  cleanUpLater(() => client.destroy());
  const run = async (requests: Buffer[][]): Promise<string[]> => {
    const replies: string[] = [];
    for (const request of requests) {
      client.send(...request);
      replies.push(...lines(await client.ready()));
    }
    return replies.filter((line) => line.startsWith('E '));
  };
  return { number, run };
}

/** Expects that the write is on both nodes, or was refused and is on neither. */
async function expectAllOrNone(number: string, errors: string[]): Promise<void> {
  const [here, there] = await Promise.all([1, 2].map(async (node) => (await c.direct(node)).query(STATE, [number])));
  expect(here.rows, errors.join('\n')).toEqual(there.rows);
  if (here.rows.length === 0) expect(errors.at(0)).toMatch(/^E ERROR (25006|0A000) /);
}

beforeAll(() =>
  c.on(1, 'CREATE TABLE settled (id int PRIMARY KEY)', 'CREATE SCHEMA topology', 'CREATE EXTENSION tablefunc'),
);

describe.each(Object.entries(WRITES))('a function that creates a %s', (name, write) => {
  const [writes, constant] = [`writes_${name}()`, `constant_${name}()`];
  const bound = [send.parse(`SELECT ${constant}`), send.bind(), send.sync()];
  const declare = `DECLARE c CURSOR WITH HOLD FOR SELECT ${writes}`;
  const once = `IF current_setting('application_name') ~ '^[0-9]+$' AND current_setting('test.done', true) IS NULL THEN
    PERFORM set_config('test.done', 'on', false); ${write};
  END IF; RETURN '';`;
  const hold = (query: string): Buffer[][] => readOnly(`DECLARE c CURSOR WITH HOLD FOR ${query}`);
  const readOnly = (sql: string): Buffer[][] => queries('BEGIN READ ONLY', sql, 'COMMIT');

  beforeAll(async () => {
    await c.on(
      1,
      `CREATE FUNCTION ${writes} RETURNS text LANGUAGE plpgsql AS $$ BEGIN ${once} END $$`,
      `CREATE FUNCTION ${constant} RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN public.${writes}; END $$`,
      ...[`topology.f_${name}`, ...ODD_NAMES.map(([, declared]) => declared)].map(
        (one) => `CREATE FUNCTION ${one.replace('$', name)}() RETURNS text LANGUAGE plpgsql AS $$ BEGIN ${once} END $$`,
      ),
      ...ODD_NAMES.map(
        ([, , spelled], at) => `CREATE FUNCTION odd_${name}_${at}() RETURNS text STABLE LANGUAGE plpgsql
          AS $$ BEGIN RETURN ${spelled.replace('$', name)}(); END $$`,
      ),
      `CREATE FUNCTION report_${name}(kind text) RETURNS SETOF text STABLE LANGUAGE plpgsql
        AS $$ BEGIN RETURN QUERY EXECUTE 'TABLE vi' || 'ew_' || kind; END $$`,
      `CREATE FUNCTION fetches_${name}(other refcursor) RETURNS text LANGUAGE plpgsql
        AS $$ DECLARE found text; BEGIN FETCH other INTO found; RETURN found; END $$`,
      `CREATE VIEW view_${name} AS SELECT ${constant}`,
      `CREATE FUNCTION of_view_${name}() RETURNS text STABLE LANGUAGE sql AS 'TABLE view_${name}'`,
      `CREATE FUNCTION default_${name}(a text DEFAULT ${writes}) RETURNS text STABLE LANGUAGE sql AS 'SELECT a'`,
    );
  });

  it.each([
    ['a query', queries(`SELECT ${writes}`)],
    ['a query of a view', queries(`TABLE view_${name}`)],
    ['a function that reads a view', queries(`SELECT of_view_${name}()`)],
    ['the default of an argument', queries(`SELECT default_${name}()`)],
    ['Bind without Execute', [bound]],
    ['EXPLAIN', queries(`EXPLAIN SELECT ${constant}`)],
    ['EXPLAIN of a view', queries(`EXPLAIN TABLE view_${name}`)],
    ['EXPLAIN EXECUTE', queries('PREPARE p (text) AS SELECT $1', `EXPLAIN EXECUTE p (${writes})`)],
    ['EXPLAIN of a prepared query', queries(`PREPARE p AS SELECT ${constant}`, 'EXPLAIN EXECUTE p')],
    ['EXPLAIN with a quoted name', queries(`EXPLAIN SELECT ${constant} AS "a"`)],
    ['EXPLAIN of a schema statement', queries(`EXPLAIN CREATE TABLE never AS SELECT ${constant}`)],
    ['a READ ONLY block', readOnly(`SELECT ${writes}`)],
    ['Bind in a READ ONLY block', [...queries('BEGIN READ ONLY'), bound, ...queries('COMMIT')]],
    ['EXPLAIN in a READ ONLY block', readOnly(`EXPLAIN SELECT ${constant}`)],
    ['a cursor WITH HOLD of a READ ONLY block', readOnly(declare)],
    ['such a cursor for a view', readOnly(`DECLARE c CURSOR WITH HOLD FOR SELECT of_view_${name}()`)],
    ['such a cursor with an escaped name', readOnly(declare.replace(/w(rites_\w+)/, String.raw`U&"\0077$1"`))],
    ['such a cursor of a DO block', readOnly(`DO $$ BEGIN EXECUTE '${declare}'; END $$`)],
    ['such a cursor for a schema named topology', hold(`SELECT topology.f_${name}()`)],
    ['such a cursor for the dynamic SQL of a stable function', hold(`SELECT report_${name}('${name}')`)],
    [
      'such a cursor for the query of crosstab()',
      hold(`SELECT * FROM crosstab('SELECT 1, 1, wri' || 'tes_${name}()') t (a int, b text)`),
    ],
    ['such a cursor with quotation marks in comments', hold(`SELECT /* " */ ${writes} /* " */`)],
    ...ODD_NAMES.flatMap(([what, , spelled], at): [string, Buffer[][]][] => [
      [`a call by ${what}`, queries(`SELECT ${spelled.replace('$', name)}()`)],
      [`a stable function's call by ${what}`, queries(`SELECT odd_${name}_${at}()`)],
      [`a cursor's call by ${what}`, hold(`SELECT ${spelled.replace('$', name)}()`)],
    ]),
    [
      'such a cursor that fetches from another',
      readOnly(`DECLARE other CURSOR FOR SELECT ${writes}`).toSpliced(
        2,
        0,
        ...queries(`DECLARE c CURSOR WITH HOLD FOR SELECT fetches_${name}('other')`),
      ),
    ],
    ['such a cursor in a savepoint', readOnly(`SAVEPOINT a; ${declare}`)],
    ['such a cursor under a read-only default', queries('SET default_transaction_read_only = on', declare)],
    ['such a cursor before SET TRANSACTION', queries('BEGIN', declare, 'SET TRANSACTION READ ONLY', 'COMMIT')],
  ])('changes all nodes or none in %s', async (_, requests) => {
    await catalogsAreRead();
    const { number, run } = await connect();
    await expectAllOrNone(number, await run(requests));
  });

  describe('that a statement need not name', () => {
    const DOMAIN = `CREATE DOMAIN checked AS int CHECK (${writes} = '')`;
    const TABLE = `${DOMAIN}; CREATE TABLE t (a checked[])`;
    const COMPARED = `SELECT * FROM t WHERE a = '{1}'`;
    const PREPARE = `PREPARE p AS SELECT '{1}'::checked[]`;
    const ENUM = `CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t AS SELECT 'sad'::mood AS a`;
    const ofMoods = (types: string, returns: string, value: string): string =>
      `${ENUM}; CREATE FUNCTION f(${types}) RETURNS ${returns} LANGUAGE sql AS $$ SELECT ${writes}; SELECT ${value} $$`;

    beforeEach(() => c.on(1, 'DROP SCHEMA IF EXISTS postgres CASCADE', 'CREATE SCHEMA postgres'));
    afterAll(() => c.on(1, 'DROP SCHEMA postgres CASCADE'));

    it.each([
      ['a cast to a domain', DOMAIN, queries('SELECT 1::checked')],
      ['a literal of a domain', DOMAIN, queries(`SELECT '{1}'::checked[]`)],
      ['Parse of a literal', DOMAIN, [[send.parse(`SELECT '{1}'::checked[]`), send.sync()]]],
      ['Bind of a parameter', DOMAIN, [[send.parse('SELECT $1::checked'), send.bind(['1']), send.sync()]]],
      ['PREPARE', DOMAIN, queries(PREPARE)],
      ['PREPARE among other statements', DOMAIN, queries(`SELECT 1; ${PREPARE}`)],
      ['PREPARE by Execute', DOMAIN, [[send.run(PREPARE), send.sync()]]],
      ['a comparison with a column', TABLE, queries(COMPARED)],
      ['Parse of such a comparison', TABLE, [[send.parse(COMPARED), send.sync()]]],
      [
        'a comparison with a parameter',
        TABLE,
        [[send.parse('SELECT FROM t WHERE a = $1'), send.bind(['{1}']), send.sync()]],
      ],
      ['a row of a table', TABLE, queries(`SELECT '({1})'::t`)],
      [
        'a cursor WITH HOLD',
        `${DOMAIN}; CREATE FUNCTION f(n int) RETURNS int STABLE LANGUAGE plpgsql AS
          $$ DECLARE a checked := n; BEGIN RETURN a; END $$`,
        readOnly('DECLARE c CURSOR WITH HOLD FOR SELECT f(1)'),
      ],
      [
        'an implicit cast',
        `${ofMoods('mood', 'int', '1')}; CREATE CAST (mood AS int) WITH FUNCTION f AS IMPLICIT`,
        queries('SELECT a + 1 FROM t'),
      ],
      [
        'an operator with a key word',
        `${ofMoods('mood, mood', 'bool', 'true')}; CREATE OPERATOR ~~ (LEFTARG = mood, RIGHTARG = mood, FUNCTION = f)`,
        queries('SELECT a LIKE a FROM t'),
      ],
      [
        'the predicate of an index',
        `CREATE TABLE t (a text); CREATE INDEX ON t (a) WHERE a > ${constant}`,
        queries('TABLE t'),
      ],
      [
        'the check of a child table',
        `CREATE TABLE t (a text); CREATE TABLE child (CHECK (a > ${constant})) INHERITS (t)`,
        queries(`SELECT FROM t WHERE a = 'a'`),
      ],
      [
        'extended statistics',
        `CREATE TABLE t (a text); CREATE STATISTICS s ON (a || ${constant}) FROM t`,
        queries('TABLE t'),
      ],
    ])('changes all nodes or none in %s', async (_, schema, requests) => {
      await c.on(1, schema);
      await catalogsAreRead();
      const { number, run } = await connect();
      await expectAllOrNone(number, await run(requests));
    });

    it.each([
      ['Execute', [send.bind(['{1}'], 'p'), send.execute(), send.sync()]],
      ['Bind', [send.bind(['{1}'], 'p'), send.sync()]],
    ])('changes all nodes or none in %s of a read that was prepared before', async (_, request) => {
      const later = (body: string): string =>
        `CREATE OR REPLACE FUNCTION later() RETURNS text LANGUAGE sql AS $$${body}$$`;
      await c.on(
        1,
        later(`SELECT ''`),
        `CREATE DOMAIN checked AS int CHECK (later() = ''); CREATE TABLE t (a checked[])`,
      );
      await catalogsAreRead();
      const { number, run } = await connect();
      expect(await run([[send.parse('SELECT FROM t WHERE a = $1', 'p'), send.sync()]])).toEqual([]);
      await c.on(1, later(`SELECT ${writes}`));
      await catalogsAreRead();
      await expectAllOrNone(number, await run([request]));
    });
  });

  const TEMPORARY_DOMAIN = [
    `CREATE DOMAIN pg_temp.checked AS int CHECK (${writes} = '')`,
    'CREATE TEMP TABLE t (a pg_temp.checked[])',
  ];
  const OF_DOMAIN = `SELECT FROM t WHERE a = '{1}'`;

  it.each([
    ['a query of a temporary domain', TEMPORARY_DOMAIN, queries(OF_DOMAIN)],
    ['Parse of such a query', TEMPORARY_DOMAIN, [[send.parse(OF_DOMAIN), send.sync()]]],
    ['PREPARE of such a query', TEMPORARY_DOMAIN, queries(`PREPARE p AS ${OF_DOMAIN}`)],
    [
      'the check of a temporary child table',
      ['CREATE TEMP TABLE t (a text)', `CREATE TEMP TABLE child (CHECK (a > ${constant})) INHERITS (t)`],
      queries(`SELECT FROM t WHERE a = 'a'`),
    ],
  ])('changes all nodes or none in %s', async (_, schema, requests) => {
    const { number, run } = await connect();
    expect(await run(queries(`SET application_name = ''`, ...schema, 'RESET application_name'))).toEqual([]);
    await catalogsAreRead();
    await expectAllOrNone(number, await run(requests));
  });
});

it('holds a cursor of a READ ONLY transaction whose query calls another volatile function', async () => {
  await c.on(1, `CREATE FUNCTION harmless() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 7; END'`);
  const client = await c.connect(1);
  await client.query(`BEGIN READ ONLY; DECLARE c CURSOR WITH HOLD FOR SELECT harmless() AS n; COMMIT`);
  expect((await client.query('FETCH c')).rows).toEqual([{ n: 7 }]);
});

/** Until the proxy has read the catalogs after a schema change, it probes every read. A lock's lease waits for that. */
async function catalogsAreRead(): Promise<void> {
  await c.on(1, 'BEGIN', 'SELECT FROM settled FOR UPDATE', 'COMMIT');
}
