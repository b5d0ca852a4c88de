import { beforeAll, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';
import { waitFor } from '../support/wait-for.ts';

const c = useDatabase({ asSuperuser: true });
const released = (lock: string): string => `BEGIN ${lock}; RAISE no_data_found; EXCEPTION WHEN no_data_found THEN END;`;
const DYNAMIC_LOCK = `EXECUTE format('LOCK %s IN SHARE MODE', source)`;

beforeAll(async () => {
  await c.on(
    1,
    `CREATE TABLE job (id int PRIMARY KEY); INSERT INTO job VALUES (1); CREATE TABLE event (id serial PRIMARY KEY);
    CREATE VIEW claimed AS SELECT * FROM job FOR UPDATE; CREATE VIEW above AS SELECT * FROM claimed;
    CREATE VIEW nested AS SELECT (SELECT id FROM job FOR NO KEY UPDATE);
    CREATE FUNCTION dynamic(source regclass) RETURNS bigint LANGUAGE plpgsql
      AS $$BEGIN ${released(DYNAMIC_LOCK)} RETURN (SELECT count(*) FROM event); END$$;
    CREATE FUNCTION static() RETURNS bigint LANGUAGE plpgsql
      AS $$BEGIN ${released('LOCK event IN SHARE MODE')} RETURN (SELECT count(*) FROM event); END$$`,
  );
});

/** Runs `sql` on node 1, and commits node 2's open transaction when `sql` waits for it. Returns the rows of `sql`. */
async function behindNode2(first: string, sql: string, inBlock: boolean): Promise<unknown[]> {
  const [holder, waiter] = [await c.connect(2), await c.connect(1)];
  await holder.query(`BEGIN; ${first}`);
  const [{ pid }] = (await waiter.query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows;
  if (inBlock) await waiter.query('BEGIN');
  const result = waiter.query(sql);
  const waits = `SELECT FROM multimaster.table_waits WHERE pid = ${pid} AND blocking_node = 2
    UNION ALL SELECT FROM pg_stat_activity WHERE pid = ${pid} AND wait_event_type = 'Lock'`;
  const isWaiting = waitFor('the statement waits', async () => (await c.on(1, waits)).rowCount! > 0);
  expect(await Promise.race([result.then(() => 'has not waited'), isWaiting])).toBe(true);
  await holder.query('COMMIT');
  const { rows } = await result;
  if (inBlock) await waiter.query('COMMIT');
  return rows as unknown[];
}

describe('a lock that the text does not show waits for another node', () => {
  it.each(['claimed', 'above', 'nested'])('in view %s', async (view) => {
    expect(await behindNode2(`TABLE ${view}`, `TABLE ${view}`, true)).toEqual([{ id: 1 }]);
  });

  it.each([`dynamic('event')`, 'static()'])('in function %s, which releases it at once', async (call) => {
    await c.on(1, 'DELETE FROM event');
    expect(await behindNode2('INSERT INTO event DEFAULT VALUES', `SELECT ${call} AS n`, false)).toEqual([{ n: '1' }]);
  });
});
