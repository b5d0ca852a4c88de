import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

const c = useDatabase({ asSuperuser: true });

beforeEach(async () => {
  await c.on(
    1,
    `CREATE SCHEMA s; CREATE TABLE s.t (id int PRIMARY KEY, body text, n int); CREATE SEQUENCE s.q;
    CREATE FUNCTION s.f() RETURNS int RETURN 1; CREATE POLICY p ON s.t USING (n > 0);
    CREATE TEXT SEARCH DICTIONARY s.d (TEMPLATE = simple); CREATE TYPE s.mood AS ENUM ('calm', 'sad')`,
  );
});
afterEach(() => c.on(1, 'DROP SCHEMA s CASCADE'));

async function changeOnNode3(sql: string): Promise<void> {
  await (await c.direct(3)).query(`SET session_replication_role = replica; ${sql}`);
}

describe('a commit compares each catalog row that it has written', () => {
  it.each([
    ['column s.t.body', 'ALTER TABLE s.t ALTER body SET STORAGE EXTERNAL', 'ALTER TABLE s.t ALTER body SET NOT NULL'],
    ['table s.t', 'ALTER TABLE s.t SET (fillfactor = 50)', 'ALTER TABLE s.t SET (autovacuum_enabled = off)'],
    ['policy p on s.t', 'ALTER POLICY p ON s.t USING (n > 1)', 'ALTER POLICY p ON s.t TO pg_monitor'],
    ['function s.f()', 'ALTER FUNCTION s.f SET work_mem = 99', 'ALTER FUNCTION s.f COST 5'],
    ['sequence definition s.q', 'ALTER SEQUENCE s.q CYCLE', 'ALTER SEQUENCE s.q CACHE 2'],
    [
      'text search dictionary s.d',
      'ALTER TEXT SEARCH DICTIONARY s.d (accept = false)',
      'ALTER TEXT SEARCH DICTIONARY s.d (stopwords = english)',
    ],
  ])('and fails if %s would differ', async (object, earlier, statement) => {
    await changeOnNode3(earlier);
    for (const begin of ['SELECT', 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ'])
      expect(await c.refusal(1, begin, statement)).toMatchObject({
        code: 'XX001',
        message: expect.stringContaining(`${object} would differ`) as string,
      });
  });

  it.each([`relname = 'd'`, `relowner = 'pg_monitor'::regrole`, `relacl = '{=r/postgres}'`, 'relrowsecurity = true'])(
    "and fails if a function has set %s in a new type's row of pg_class after RESET ALL",
    async (change) => {
      const update = `DO $$ BEGIN
        EXECUTE 'UPDATE pg_' || $e$class SET ${change} WHERE oid = 's.c'::regclass$e$; END $$`;
      expect(await c.refusal(1, 'CREATE TYPE s.c AS (a int)', 'RESET ALL', update)).toMatchObject({ code: 'XX001' });
    },
  );

  it('but no other row, so that a statement can correct an older difference', async () => {
    await changeOnNode3('ALTER TABLE s.t ALTER body SET STORAGE EXTERNAL');
    await c.on(1, 'ALTER TABLE s.t ALTER n SET NOT NULL');
    await c.on(1, 'ALTER TABLE s.t ALTER body SET STORAGE MAIN');
    await c.expectSame();
  });

  it('and accepts an expression in the form that a dump gives it', async () => {
    const check = (sql: string): string => `ALTER TABLE s.p DROP CONSTRAINT IF EXISTS c, ADD CONSTRAINT c ${sql}`;
    await c.on(
      1,
      'CREATE TABLE s.p (state varchar, n int) PARTITION BY LIST (n)',
      check(`CHECK (n BETWEEN 1 AND 9 AND state IN ('a', 'b'))`),
    );
    const printed = `SELECT pg_get_constraintdef(oid) AS sql FROM pg_constraint WHERE conrelid = 's.p'::regclass`;
    const [{ sql }] = (await c.on(1, printed)).rows;
    await changeOnNode3(check(String(sql)));
    expect((await c.on(3, printed)).rows).not.toEqual([{ sql }]);
    await c.on(1, 'CREATE TABLE s.p1 PARTITION OF s.p FOR VALUES IN (1)');
    await c.expectSame();
  });

  it("whatever the session's settings print", async () => {
    await c.on(
      2,
      `SET LOCAL datestyle = German; SET LOCAL timezone = 'Asia/Tokyo'; SET LOCAL intervalstyle = sql_standard;
      SET LOCAL extra_float_digits = -5; SET LOCAL bytea_output = escape; SET LOCAL quote_all_identifiers = on`,
      `CREATE TABLE s.u (a timestamptz DEFAULT '01.02.2020', b interval DEFAULT '1 day 2 hours',
        c float8 CHECK (c > '0.123456789012'), d bytea DEFAULT 'x')`,
      `ALTER TYPE s.mood ADD VALUE 'glad' BEFORE 'sad'`,
      `COMMENT ON POLICY p ON s.t IS 'some rows'`,
    );
    await c.expectSame();
  });
});

describe('a function drops an event trigger', () => {
  it.each([
    '@; DROP FUNCTION s.fired()',
    '@; DROP FUNCTION s.fired() CASCADE',
    '@; ALTER FUNCTION s.fired() COST 1',
    `CREATE TABLE s.u OF s.c; ALTER TYPE s.c ALTER ATTRIBUTE a TYPE text CASCADE;
      CREATE TABLE s.v (a s.c); DROP TABLE s.t; @`,
  ])('at the @ of: %s', async (body) => {
    await c.on(1, 'CREATE TYPE s.c AS (a int); CREATE TABLE s.typed OF s.c');
    for (const name of ['fired', 'kept'])
      await c.each(
        `CREATE FUNCTION s.${name}() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'`,
        `CREATE EVENT TRIGGER ${name} ON table_rewrite EXECUTE FUNCTION s.${name}()`,
      );
    await c.on(1, `DO 'BEGIN ${body.replace('@', 'DROP EVENT TRIGGER fired')}; END'`);
    expect(await c.rows(`SELECT evtname FROM pg_event_trigger WHERE evtname !~ 'multimaster'`)).toEqual([['kept']]);
  });
});
