import type pg from 'pg';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { Session } from '../differential/session.ts';
import { SharedCluster } from '../support/shared-cluster.ts';
import { openClient } from '../support/clients.ts';

const locker = (name: string): string =>
  `CREATE FUNCTION ${name}() RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_lock(1)'`;
const DEFERRED = `CREATE TABLE t (i int);
  CREATE FUNCTION g() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_lock(1); RETURN NULL; END';
  CREATE CONSTRAINT TRIGGER g AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION g()`;
const IN_DO = 'DO $$BEGIN PERFORM pg_temp.f(); END$$';

const define = (name: string, body: string): string =>
  `CREATE OR REPLACE FUNCTION ${name}() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM ${body}; END'`;
const HALVES = `${define('take', 'pg_advisory_lock(1)')}; ${define('give', 'pg_advisory_unlock(1)')}`;
const BOTH = 'pg_advisory_lock(1), pg_advisory_unlock(1)';
const PREPARED = { name: 'older', text: 'SELECT f()' };

describe('the first function of a database that takes an advisory lock', () => {
  let cluster: SharedCluster;
  let holder: Session;
  let other: Session;

  beforeEach(async () => {
    cluster = await SharedCluster.createDatabase();
    [holder, other] = await Promise.all([1, 2].map((node) => Session.open(cluster.node(node).uri)));
  });
  afterEach(async () => {
    await Promise.all([holder.close(), other.close()]);
    await cluster.stop();
  });

  it.each([
    ['in the block that creates it', ['BEGIN', locker('f'), 'SELECT f()']],
    ['in the Query that creates it', [`${locker('f')}; SELECT f()`]],
    ['by a deferred trigger of that block', ['BEGIN', DEFERRED, 'INSERT INTO t VALUES (1)', 'COMMIT']],
    ['as a temporary function', [locker('pg_temp.f'), 'SELECT pg_temp.f()']],
    ['as a temporary function in a DO block', [locker('pg_temp.f'), 'BEGIN', IN_DO, 'COMMIT']],
    ['as a temporary function in its pipeline', [{ pipeline: [locker('pg_temp.f'), 'SELECT pg_temp.f()'] }]],
    ['as a temporary view', ['CREATE TEMP VIEW v AS SELECT pg_try_advisory_lock(1)', 'TABLE v']],
  ])('excludes other nodes when it is called %s', async (_name, queries) => {
    for (const query of queries)
      expect((await holder.send(typeof query === 'string' ? { query } : query)).errors).toEqual([]);
    expect(await other.rows('SELECT pg_try_advisory_lock(1)')).toEqual(['f']);
  });

  it.each<[string, (string | pg.QueryConfig)[], string | pg.QueryConfig]>([
    ['by two further functions', ['BEGIN', HALVES, define('f', 'take(), give()')], 'SELECT f()'],
    ['in a temporary function', [HALVES, define('pg_temp.f', 'take(), give()')], IN_DO],
    [
      'in a temporary function of their block',
      ['BEGIN', HALVES, define('pg_temp.f', 'take(), give()'), 'COMMIT'],
      IN_DO,
    ],
    ['below an older function', [define('"Old"', 'f()'), 'BEGIN', define('f', BOTH)], 'SELECT "Old" ()'],
    ['under a new name', ['BEGIN', define('f', BOTH), 'ALTER FUNCTION f RENAME TO g'], 'SELECT G()'],
    ['in an older prepared statement', [define('f', '1'), PREPARED, define('f', BOTH)], PREPARED],
    ['in such a statement of its block', [define('f', '1'), PREPARED, 'BEGIN', define('f', BOTH), PREPARED], 'COMMIT'],
    ['directly after the commit', [], `BEGIN; ${define('f', BOTH)}; COMMIT; SELECT f()`],
  ])('is refused if it releases the lock %s', async (_name, before, last) => {
    const client = await openClient(cluster.node(1).uri);
    const run = async (): Promise<void> => {
      for (const query of [...before, last]) await client.query(query);
    };
    await expect(run().finally(() => client.end())).rejects.toThrow(/for the session and release it/);
  });

  it('may be released by a later statement, beside a function that does both', async () => {
    const named = ['CREATE TABLE f (t text)', `INSERT INTO public.f (t) VALUES ('f()') -- f()`, 'EXPLAIN SELECT f()'];
    for (const query of ['BEGIN', HALVES, define('f', BOTH), 'SELECT take()', ...named, 'SELECT give()', 'COMMIT'])
      expect((await holder.send({ query })).errors).toEqual([]);
  });
});
