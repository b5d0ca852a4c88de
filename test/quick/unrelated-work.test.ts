import type pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

describe('work that locks no rows', () => {
  const c = useDatabase();
  let holder: pg.Client;
  let other: pg.Client;

  beforeAll(async () => {
    await c.on(
      1,
      `CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0);
      CREATE MATERIALIZED VIEW m AS TABLE t; CREATE UNIQUE INDEX ON m (id);
      CREATE FUNCTION search() RETURNS SETOF t LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY EXECUTE 'TABLE t'; END $$`,
    );
    [holder, other] = [await c.connect(1), await c.connect(2)];
  });
  afterEach(() => Promise.all([holder, other].map((client) => client.query('ROLLBACK; RESET ALL'))));
  afterAll(async () => {
    await Promise.all([holder.end(), other.end()]);
    await c.expectSame();
  });

  /** Whether the holder has stand-ins, which it gets once another node has waited for it. */
  async function hasDelayed(): Promise<boolean> {
    const { processID } = holder as unknown as { processID: number };
    return (await c.on(1, `SELECT FROM multimaster.lease WHERE pid = ${processID}`)).rowCount === 1;
  }

  const lockFirst = () => other.query('BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT');
  const WRITES = `RETURNS int LANGUAGE sql AS 'UPDATE t SET n = n + 1 WHERE id = $1 RETURNING n'`;

  it('does not include a prepared read whose function has been replaced by one that writes', async () => {
    const call = { name: 'replaced', text: 'SELECT replaced($1)', values: [1] };
    await c.on(1, `CREATE FUNCTION replaced(int) RETURNS int STABLE LANGUAGE sql AS 'SELECT 1'`);
    await holder.query(call);
    await c.on(1, `CREATE OR REPLACE FUNCTION replaced(int) ${WRITES}`);
    // A write waits until the proxy has read the new schema.
    await holder.query('BEGIN; UPDATE t SET n = 0 WHERE id = 2; ROLLBACK; BEGIN');
    await holder.query(call);
    await expect(lockFirst()).rejects.toMatchObject({ code: '55P03' });
  });

  describe.each(['simple', 'extended'])('in the %s protocol', (queryMode) => {
    async function begin(client: pg.Client, ...statements: string[]): Promise<void> {
      for (const query of ['BEGIN', ...statements].map((text) => ({ text, queryMode }))) await client.query(query);
    }

    it.each([
      'REFRESH MATERIALIZED VIEW m',
      'REFRESH MATERIALIZED VIEW CONCURRENTLY m',
      `CREATE TABLE ${queryMode} AS TABLE t`,
      'SELECT search()',
      'LOCK t IN ROW SHARE MODE',
      'ANALYZE t',
    ])('%s does not delay a writer on another node', async (sql) => {
      await begin(holder, sql);
      await begin(other, 'UPDATE t SET n = n + 1 WHERE id = 1', 'SELECT n FROM t', 'COMMIT');
      expect(await hasDelayed()).toBe(false);
      await holder.query('COMMIT');
    });

    it.each(['', 'CONCURRENTLY'])('a write after REFRESH %s needs only its rows', async (option) => {
      await begin(holder, `REFRESH MATERIALIZED VIEW ${option} m`, 'UPDATE t SET n = n + 1 WHERE id = 2');
      await begin(other, 'UPDATE t SET n = n + 1 WHERE id = 1', 'COMMIT');
      expect(await hasDelayed()).toBe(false);
      await holder.query('COMMIT');
    });

    it.each([`SET LOCAL application_name = 'read only'`, 'SET LOCAL jit = off /* read only */'])(
      'a row lock after %s still applies on all nodes',
      async (sql) => {
        const lock = 'SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT';
        await begin(holder, sql, lock);
        await expect(begin(other, lock)).rejects.toMatchObject({ code: '55P03' });
      },
    );

    it.each([
      ['BEGIN READ ONLY', 'SET TRANSACTION READ WRITE'],
      ['BEGIN READ ONLY', 'SET transaction_read_only = off'],
      ['SET default_transaction_read_only = on', 'BEGIN READ WRITE'],
      ['BEGIN', 'SAVEPOINT s', 'SET TRANSACTION READ ONLY', 'ROLLBACK TO s'],
    ])('a row lock applies on all nodes when READ ONLY has ended: %s; %s', async (...statements) => {
      const lock = 'SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT';
      for (const query of [...statements, lock].map((text) => ({ text, queryMode }))) await holder.query(query);
      await expect(begin(other, lock)).rejects.toMatchObject({ code: '55P03' });
    });

    it('the first call of a new function locks its row on all nodes', async () => {
      await holder.query(`CREATE FUNCTION new_${queryMode}(int) ${WRITES}`);
      await begin(holder, `SELECT new_${queryMode}(1)`);
      await expect(lockFirst()).rejects.toMatchObject({ code: '55P03' });
    });

    it('a write after CREATE TABLE AS locks its row on all nodes', async () => {
      await begin(holder, 'CREATE TABLE copied AS TABLE t', 'UPDATE t SET n = n + 1 WHERE id = 2');
      await expect(begin(other, 'SELECT FROM t WHERE id = 2 FOR UPDATE NOWAIT')).rejects.toThrow('obtain lock');
    });

    it('REFRESH delays a block that reads the view', async () => {
      await begin(holder, 'REFRESH MATERIALIZED VIEW m');
      await begin(other, 'SELECT n FROM m', 'COMMIT');
      expect(await hasDelayed()).toBe(true);
      await holder.query('COMMIT');
    });
  });
});
