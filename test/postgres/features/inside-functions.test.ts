import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import type { Request } from '../../differential/program.ts';
import { Session } from '../../differential/session.ts';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const SCHEMA = `
CREATE ROLE ordinary; GRANT ALL ON SCHEMA public TO ordinary;
CREATE TABLE t (i int); ALTER TABLE t OWNER TO ordinary;
CREATE FUNCTION writes() RETURNS int LANGUAGE plpgsql AS
  $$BEGIN INSERT INTO t VALUES (1); RETURN 1; EXCEPTION WHEN others THEN RETURN 0; END$$;
CREATE VIEW writing AS SELECT writes();
CREATE FUNCTION declares(query text) RETURNS void LANGUAGE plpgsql AS
  $$BEGIN EXECUTE 'DECLARE c CURSOR WITH HOLD FOR ' || query; END$$;
CREATE FUNCTION resets() RETURNS void LANGUAGE plpgsql AS 'BEGIN RESET ALL; END';
REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC`;

const WRITING = `declares('SELECT writes()')`;
const CHANNELS = 'SELECT pg_listening_channels()';
const RELEASES = `LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_lock(1); PERFORM pg_advisory_unlock(1); END'`;
const releasing = (name: string): string => `CREATE FUNCTION ${name}() RETURNS void ${RELEASES}`;
const CALLER = `CREATE FUNCTION g() RETURNS void LANGUAGE sql AS 'SELECT f()'`;

type Requests = readonly (string | Request)[];

describe.each(BOTH_VERSIONS)('what functions hide from the proxy, on $name', ({ postgresBin }) => {
  const cluster = useCluster({ asSuperuser: true, postgresBin, nodes: 2 });
  let session: Session;

  beforeAll(async () => {
    await cluster.run(SCHEMA);
  });
  beforeEach(async () => {
    session = await Session.open(cluster.cluster.node(1).uri);
  });
  afterEach(() => session.close());

  async function errorsOf(...requests: Requests): Promise<string> {
    const errors: string[] = [];
    for (const one of requests)
      errors.push(...(await session.send(typeof one === 'string' ? { query: one } : one)).errors);
    return errors.join('\n');
  }

  describe('a cursor WITH HOLD', () => {
    beforeEach(async () => {
      const read = `SELECT declares('SELECT 1')`;
      await waitFor('the schema is analyzed', async () => (await errorsOf(read, 'CLOSE ALL')) === '');
    });

    it.each<[string, Requests]>([
      ['outside a block', [`SELECT ${WRITING}`]],
      ['in a pipeline', [{ pipeline: [`SELECT ${WRITING}`] }]],
      ['in a block', ['BEGIN', `SELECT ${WRITING}`, 'COMMIT AND CHAIN']],
      ['through a view', [`SELECT declares('TABLE writing')`]],
      ['in a long text', [`SELECT declares('SELECT' || repeat(' ', 20000) || 'writes()')`]],
      ['beside a temporary table', ['CREATE TEMP TABLE x (i int)', `INSERT INTO x SELECT 1 FROM ${WRITING}`]],
      ["after a client's cursor", ['DECLARE d CURSOR WITH HOLD FOR SELECT 1', `SELECT ${WRITING}`]],
      ['in a procedure that commits', [`DO $$BEGIN COMMIT; PERFORM ${WRITING}; COMMIT; END$$`]],
    ])('is refused if it may write %s', async (_name, requests) => {
      expect(await errorsOf(...requests)).toMatch(/^0A000 .*cursor WITH HOLD/);
      expect(await cluster.rows('TABLE t')).toEqual([]);
    });

    it.each([
      ['its query reads', `SELECT declares('SELECT count(*) FROM t')`],
      ['its long query reads', `SELECT declares('SELECT' || repeat(' ', 20000) || '0')`],
      ['the transaction is read-only', `BEGIN READ ONLY; SELECT ${WRITING}; COMMIT`],
    ])('stays open if %s', async (_name, sql) => {
      await session.rows(sql);
      expect(await session.rows('FETCH c')).toEqual(['0']);
    });
  });

  describe('RESET ALL', () => {
    it.each([
      'LISTEN a; SELECT resets()',
      'LISTEN a; SELECT resets(); LISTEN b',
      'UNLISTEN *; INSERT INTO t VALUES (1); SELECT resets()',
    ])('fails the transaction: %s', async (sql) => {
      expect(await errorsOf('LISTEN kept', sql)).toMatch(/^0A000 RESET ALL in a function/);
      expect(await session.rows(CHANNELS)).toEqual(['kept']);
      expect(await cluster.rows('TABLE t')).toEqual([]);
    });

    it.each([
      'SELECT resets(); LISTEN a',
      'LISTEN a; SAVEPOINT s; SELECT resets(); ROLLBACK TO s',
      'SAVEPOINT s; LISTEN b; ROLLBACK TO s; SELECT resets(); LISTEN a',
    ])('loses nothing: %s', async (sql) => {
      await session.rows(`BEGIN; ${sql}; COMMIT`);
      expect(await session.rows(CHANNELS)).toEqual(['a']);
    });
  });

  describe('a new routine that takes and releases an advisory lock', () => {
    it.each<[string, Requests]>([
      ['if it is temporary', [releasing('pg_temp.f'), 'SELECT pg_temp.f()']],
      ['in its block', ['BEGIN', releasing('f'), 'SELECT f()']],
      ['in its Query', [`BEGIN; ${releasing('f')}; SELECT 1; SELECT f()`]],
      ['in its pipeline', [{ pipeline: ['BEGIN', releasing('f'), 'SELECT f()'] }]],
      ['in a DO block', ['BEGIN', releasing('f'), 'DO $$BEGIN PERFORM f(); END$$']],
      ['through another', ['BEGIN', releasing('f'), CALLER, 'SELECT g()']],
      ['by CALL', ['BEGIN', `CREATE PROCEDURE p() ${RELEASES}`, { pipeline: ['CALL p()'] }]],
    ])('is refused %s', async (_name, requests) => {
      expect(await errorsOf(...requests, 'ROLLBACK')).toMatch(/^0A000 a statement cannot take an advisory lock/);
    });

    it('can be defined and named, and is forgotten with its transaction', async () => {
      const named = [`SELECT 'f()'::regprocedure AS f`, 'GRANT EXECUTE ON FUNCTION f() TO ordinary'];
      const harmless = 'CREATE FUNCTION f() RETURNS int RETURN 1; SELECT f()';
      expect(await errorsOf('BEGIN', releasing('f'), ...named, 'ROLLBACK', 'BEGIN', harmless, 'ROLLBACK')).toBe('');
    });
  });

  it.each<[string, (sql: string) => Request]>([
    ['simple', (query) => ({ query })],
    ['extended', (sql) => ({ pipeline: [sql] })],
  ])('a role without USAGE on plpgsql runs rewritten statements in the %s protocol', async (_name, request) => {
    expect(await errorsOf('SET ROLE ordinary', 'DO $$BEGIN END$$')).toMatch(/^42501/);
    for (const [sql, tag = sql] of [
      ['BEGIN'],
      ['LISTEN a', 'LISTEN'],
      ['RESET ALL', 'RESET'],
      ['COMMIT'],
      [`NOTIFY a, 'sent'`, 'NOTIFY'],
      ['UNLISTEN a', 'UNLISTEN'],
      ['CREATE TEMP TABLE x AS VALUES (1), (2)', 'SELECT 2'],
      ['CREATE TEMP TABLE y () INHERITS (x)', 'CREATE TABLE'],
      ['CREATE TEMP VIEW v AS TABLE x', 'CREATE VIEW'],
      ['CREATE TEMP SEQUENCE s', 'CREATE SEQUENCE'],
      ['CREATE FUNCTION pg_temp.one() RETURNS int RETURN 1', 'CREATE FUNCTION'],
      ['DROP FUNCTION pg_temp.one()', 'DROP FUNCTION'],
      ['CREATE TABLE days (d date) PARTITION BY LIST (d)', 'CREATE TABLE'],
      ['CREATE TABLE today PARTITION OF days FOR VALUES IN (current_date)', 'CREATE TABLE'],
      ['CREATE MATERIALIZED VIEW m AS TABLE days', 'SELECT 0'],
      ['CREATE UNIQUE INDEX ON m (d)', 'CREATE INDEX'],
      ['INSERT INTO t VALUES (1)', 'INSERT 0 1'],
      ['TRUNCATE t', 'TRUNCATE TABLE'],
      ['REFRESH MATERIALIZED VIEW CONCURRENTLY m', 'REFRESH MATERIALIZED VIEW'],
      ['DROP TABLE days CASCADE', 'DROP TABLE'],
      ['CREATE TEMP TABLE z () INHERITS (t)', 'CREATE TABLE'],
      ['DISCARD TEMP'],
    ]) {
      const { lines, errors } = await session.send(request(sql));
      expect([...errors, lines[0]], sql).toEqual([tag]);
    }
    expect(session.notifications).toEqual(['sent']);
  });
});
