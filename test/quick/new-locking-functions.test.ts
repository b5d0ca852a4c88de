import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { Session } from '../differential/session.ts';
import { SharedCluster } from '../support/shared-cluster.ts';

const locker = (name: string): string =>
  `CREATE FUNCTION ${name}() RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_lock(1)'`;
const DEFERRED = `CREATE TABLE t (i int);
  CREATE FUNCTION g() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_lock(1); RETURN NULL; END';
  CREATE CONSTRAINT TRIGGER g AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION g()`;
const IN_DO = 'DO $$BEGIN PERFORM pg_temp.f(); END$$';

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
});
