import { beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const UPSERT = 'INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE';

describe('row locks that no locking clause names', () => {
  // An audit of every commit would find the locks even if the fast path overlooked them.
  const env = { PGMM_WAL_AUDIT: 'auto' };
  const c = useCluster({ nodes: 2, withoutLease: true, env });

  beforeAll(async () => {
    await c.run(
      ...['t', 'same', 'kept'].flatMap((table) => [
        `CREATE TABLE ${table} (id int PRIMARY KEY, v int DEFAULT 0)`,
        `INSERT INTO ${table} VALUES (1)`,
      ]),
      'CREATE TRIGGER g BEFORE UPDATE ON same FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()',
      `CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'`,
      'CREATE TRIGGER g BEFORE UPDATE OR DELETE ON kept FOR EACH ROW EXECUTE FUNCTION skip()',
      `CREATE FUNCTION upsert() RETURNS void LANGUAGE sql AS '${UPSERT} SET v = 1 WHERE false'`,
      `CREATE FUNCTION run(sql text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END'`,
    );
    await waitFor('the fast path applies', async () => {
      await c.on(1, 'UPDATE t SET v = 0');
      return (await c.cluster.intercepted(1, 'confined')) > 0;
    });
  });
  beforeEach(async () => {
    await c.on(1, 'UPDATE t SET v = 0');
    await c.on(1, 'BEGIN');
  });

  /** Commits the open transaction of node 1 while node 2 has locked the row. Returns the SQLSTATE of node 2. */
  async function commitBeside(lock: string): Promise<string | undefined> {
    await c.on(2, `BEGIN; SELECT FROM ${lock}`);
    await c.on(1, 'COMMIT');
    return (await c.refusal(2, 'COMMIT'))?.code;
  }

  it.each([
    [`${UPSERT} SET v = 1 WHERE t.v <> 0`, 't FOR SHARE'],
    [`${UPSERT} SET id = excluded.id`, 't FOR KEY SHARE'],
    [`WITH u AS (${UPSERT} SET v = 1 WHERE false) SELECT`, 't FOR SHARE'],
    ['SELECT upsert()', 't FOR SHARE'],
    [`SELECT run('SELECT FROM t FOR UPDATE')`, 't FOR KEY SHARE'],
    ['WITH u AS (UPDATE same SET v = v) SELECT', 'same FOR SHARE'],
    ['UPDATE kept SET v = 1', 'kept FOR SHARE'],
    ['DELETE FROM kept', 'kept FOR KEY SHARE'],
    ['MERGE INTO kept USING t ON true WHEN MATCHED THEN DELETE', 'kept FOR KEY SHARE'],
  ])('%s conflicts with %s on another node', async (sql, lock) => {
    await c.on(1, sql);
    expect(await commitBeside(lock)).toBe('40001');
  });

  it.each([
    'UPDATE t SET v = 2 WHERE v = 0',
    'DELETE FROM t WHERE v = 0',
    'MERGE INTO t USING (SELECT) s ON id = 1 WHEN MATCHED AND v = 0 THEN DELETE',
  ])('%s keeps its lock on a row that fails the recheck', async (sql) => {
    const writer = await c.connect(1);
    await writer.query('BEGIN; UPDATE t SET v = 1');
    const waiting = c.on(1, sql);
    await waitFor('it waits', async () => (await writer.query('SELECT FROM pg_locks WHERE NOT granted')).rowCount);
    await writer.query('COMMIT');
    await writer.end();
    expect((await waiting).rowCount).toBe(0);
    expect(await commitBeside('t FOR SHARE')).toBe('40001');
  });

  it.each([
    [`${UPSERT} SET v = 1 WHERE false`, 't FOR KEY SHARE'],
    ['INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING', 't FOR UPDATE'],
  ])('%s allows %s on another node', async (sql, lock) => {
    await c.on(1, sql);
    expect(await commitBeside(lock)).toBeUndefined();
  });

  it('makes a transaction wait for the lock of a trigger that is newer than its first statement', async () => {
    await c.on(1, 'CREATE TABLE log (n int); CREATE TABLE note (n int); COMMIT');
    const clients = [await c.connect(1), await c.connect(2)];
    for (const client of clients)
      for (const sql of ['SET multimaster.write_lease = on', 'BEGIN', 'INSERT INTO note VALUES (1)'])
        await client.query(sql);
    await c.on(
      1,
      `CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE t SET v = v + 1; RETURN NEW; END'`,
      'CREATE TRIGGER g BEFORE INSERT ON log FOR EACH ROW EXECUTE FUNCTION tally()',
    );
    await Promise.all(
      clients.map((client) => client.query('INSERT INTO log VALUES (1); COMMIT').finally(() => client.end())),
    );
    expect(await c.rows('SELECT v FROM t')).toEqual([['2']]);
  });
});
