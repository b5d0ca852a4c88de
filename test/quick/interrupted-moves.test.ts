import type pg from 'pg';
import { expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

const c = useDatabase();

it('lets no waiter skip a moved row whose trigger writes a large object', async () => {
  await c.run(`CREATE TABLE t (id int, k int, n int, PRIMARY KEY (id, k)) PARTITION BY LIST (k);
    CREATE TABLE a PARTITION OF t FOR VALUES IN (1); CREATE TABLE b PARTITION OF t FOR VALUES IN (2);
    CREATE FUNCTION arrive() RETURNS trigger LANGUAGE plpgsql AS
      $$BEGIN PERFORM lo_from_bytea(0, 'x'); RETURN new; END$$;
    CREATE TRIGGER arrive BEFORE INSERT ON b FOR EACH ROW EXECUTE FUNCTION arrive(); INSERT INTO t VALUES (1, 1, 0)`);
  await c.on(1, `BEGIN; UPDATE t SET k = 2; PREPARE TRANSACTION 'interrupted move'`);
  const { pid } = (await c.client(2).query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows[0];
  await c.on(2, 'SET multimaster.write_lease = off');
  const waiter = c.on(2, 'SELECT 1', 'UPDATE t SET n = 1 WHERE id = 1').then(
    ({ rowCount }) => rowCount,
    (error: unknown) => (error as pg.DatabaseError).code,
  );
  const observer = await c.connect(2);
  const waits = `SELECT FROM pg_locks WHERE pid = ${pid} AND NOT granted`;
  await expect.poll(async () => (await observer.query(waits)).rowCount, { timeout: 30_000 }).toBe(1);
  await observer.end();
  await c.on(1, `COMMIT PREPARED 'interrupted move'`);
  expect([1, '40001']).toContain(await waiter);
});
