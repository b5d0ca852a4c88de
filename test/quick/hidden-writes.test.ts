import { beforeAll, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

const REFUSED = { code: '0A000', hint: expect.stringContaining('trigger') as string };

describe.each([false, true])('a function that writes by dynamic SQL, of a superuser: %s', (asSuperuser) => {
  const c = useDatabase({ asSuperuser });

  beforeAll(async () => {
    await c.run(`CREATE TABLE log (n int);
      CREATE FUNCTION run(sql text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END';
      CREATE FUNCTION after(sql text, n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
        'BEGIN IF n > 0 THEN PERFORM public.run(reverse(sql)); END IF; RETURN n; END'`);
  });

  const hidden = (sql: string, value = 'n'): string => `after('${Array.from(sql).reverse().join('')}', ${value})`;
  const logging = (value = 'n'): string => hidden('INSERT INTO public.log VALUES (1)', value);
  const generated = (expression: string): string =>
    `CREATE TABLE s.t (n int, g int GENERATED ALWAYS AS (${expression}) STORED)`;
  const begin = (schema: string): Promise<unknown> =>
    c.run(`DROP SCHEMA IF EXISTS s CASCADE; CREATE SCHEMA s; DELETE FROM log; ${schema}`);
  const logged = async (): Promise<string | null> => (await c.rows('SELECT count(*) FROM log'))[0][0];

  it.each([
    ['a generated column', generated(logging())],
    ['a generated column, into its own table', generated(hidden('INSERT INTO s.t VALUES (0)'))],
    ['a generated column, into a large object', generated(hidden('SELECT lo_create(0)'))],
    ['an index', `CREATE TABLE s.t (n int); CREATE INDEX ON s.t (${logging()})`],
    ['a domain', `CREATE DOMAIN s.d AS int CHECK (${logging('VALUE')} > -1); CREATE TABLE s.t (n s.d)`],
    [
      'a partition key',
      `CREATE TABLE s.t (n int) PARTITION BY RANGE (${logging()});
        CREATE TABLE s.p PARTITION OF s.t FOR VALUES FROM (0) TO (1000)`,
    ],
  ])('is refused in %s, but only if it does write', async (_, schema) => {
    await begin(schema);
    for (const count of [1, 300])
      expect(await c.refusal(1, `INSERT INTO s.t SELECT generate_series(1, ${count})`)).toMatchObject(REFUSED);
    await c.on(1, 'INSERT INTO s.t SELECT 0 FROM generate_series(1, 300)', 'UPDATE s.t SET n = 0', 'DELETE FROM s.t');
    expect(await logged()).toBe('0');
  });

  it('writes once in a CHECK constraint', async () => {
    await begin(`CREATE TABLE s.t (n int CHECK (${logging()} > 0))`);
    await c.run('INSERT INTO s.t VALUES (1), (2)');
    expect(await logged()).toBe('2');
  });

  it('is refused where a schema statement calls it for existing rows', async () => {
    await begin('CREATE DOMAIN s.d AS int; CREATE TABLE s.t (n s.d); INSERT INTO s.t VALUES (1)');
    for (const sql of [
      `CREATE INDEX ON s.t (${logging()})`,
      `ALTER TABLE s.t ADD CHECK (${logging()} > 0)`,
      `ALTER DOMAIN s.d ADD CHECK (${logging('VALUE')} > 0)`,
    ])
      expect(await c.refusal(1, sql), sql).toMatchObject(REFUSED);
    await c.on(1, 'CREATE RULE logged AS ON DELETE TO s.t DO INSERT INTO log VALUES (0)');
    expect(await logged()).toBe('0');
    await c.expectSame();
  });
});
