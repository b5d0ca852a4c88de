// Through a proxy, pg_stat_activity lists the clients of all nodes.
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { PIDS_PER_NODE } from '../../src/catalog/sql/constants.ts';
import { useDatabase } from '../support/fixture.ts';
import { endOf } from '../support/lease-cases.ts';
import { sessionOn } from '../support/other-sessions.ts';
import { queryOnce } from '../support/query-once.ts';

/** Lets a direct connection change the catalog of its own server. */
const UNCHECKED = 'SET session_replication_role = replica; SET multimaster.quiet = on; SET multimaster.guard = off';

const c = useDatabase({ asSuperuser: true });
const on = (node: number, user = 'cleo') => sessionOn(c.cluster.node(node), user);

beforeAll(() =>
  c.on(
    1,
    `CREATE ROLE cleo LOGIN; CREATE ROLE dave LOGIN; CREATE ROLE watcher LOGIN IN ROLE pg_read_all_stats;
    CREATE TABLE worker (pid int); GRANT ALL ON worker TO PUBLIC;
    CREATE VIEW gone AS SELECT * FROM worker WHERE pid NOT IN (SELECT pid FROM pg_stat_activity);
    CREATE FUNCTION clean() RETURNS void LANGUAGE sql AS 'DELETE FROM gone'; GRANT ALL ON gone TO PUBLIC;
    CREATE FUNCTION stop(who name) RETURNS SETOF boolean LANGUAGE sql
      AS 'SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = who'`,
  ),
);

it.each([
  'DELETE FROM worker w WHERE NOT EXISTS (SELECT FROM pg_stat_activity a WHERE a.pid = w.pid)',
  'DELETE FROM gone',
  'SELECT clean()',
  `DO $$ BEGIN EXECUTE 'DELETE FROM gone'; END $$`,
  'BEGIN ISOLATION LEVEL REPEATABLE READ; PREPARE p AS DELETE FROM gone; EXECUTE p; COMMIT',
])('%s keeps the workers of all nodes', async (sql) => {
  const workers = [await on(1), await on(2), await on(3)];
  await c.on(1, 'DELETE FROM worker; INSERT INTO worker VALUES (-1)');
  for (const worker of workers) await worker.rows('INSERT INTO worker VALUES (pg_backend_pid())');
  await (await on(2, 'dave')).client.query(sql);
  expect((await workers[0].rows('TABLE worker')).flat().sort()).toEqual(workers.map(({ pid }) => pid).sort());
});

it.each(['cleo', 'dave', 'watcher', 'postgres'])(
  'shows %s what the server of a session shows that role',
  async (user) => {
    const target = await on(1);
    for (const text of ['BEGIN', `SELECT 'sécret'`]) await target.rows(text);
    // The server shows the address of the proxy's connection instead of the client's (client-addresses.test.ts).
    const sql = `SELECT to_jsonb(a) - '{datid,usesysid,backend_xid,backend_xmin,query_id}'::text[]
    - '{client_addr,client_port}'::text[],
    datid = (SELECT oid FROM pg_database WHERE datname = a.datname), usesysid = 'cleo'::regrole
    FROM pg_stat_activity a WHERE pid = $1`;
    const node = c.cluster.node(1);
    const expected = await (await sessionOn({ ...node, uri: node.postgresUri }, user)).rows(sql, target.pid);
    expect(expected).toHaveLength(1);
    for (const via of [1, 2]) expect(await (await on(via, user)).rows(sql, target.pid)).toEqual(expected);
  },
);

it('does not show a role what another has seen in the same statement', async () => {
  const target = await on(1);
  await target.rows(`SELECT 'secret'`);
  const query = `SELECT query FROM pg_stat_activity WHERE pid = ${target.pid}`;
  await c.on(1, `CREATE FUNCTION peek() RETURNS text SECURITY DEFINER LANGUAGE sql AS '${query}'`);
  const seen = await (await on(2, 'dave')).rows(`SELECT peek(), (${query})`);
  expect(seen).toEqual([[`SELECT 'secret'`, '<insufficient privilege>']]);
});

it('shows a statement that polls it the sessions that have begun since', async () => {
  const poller = await on(2);
  const { end } = await poller.sleep(`DO $$ BEGIN
    WHILE NOT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'latecomer') LOOP
      PERFORM pg_sleep(0.01), pg_stat_clear_snapshot();
    END LOOP; END $$`);
  await (await on(1)).rows(`SET application_name = 'latecomer'`);
  expect(await end).toBe('ok');
});

it('fails a transaction that may write if a member cannot answer, and warns any other', async () => {
  const [direct, caller] = [await c.direct(1), await on(2)];
  await direct.query(`${UNCHECKED}; REVOKE SELECT ON pg_stat_activity FROM PUBLIC`);
  onTestFinished(async () => {
    await direct.query('GRANT SELECT ON pg_stat_activity TO PUBLIC');
  });
  expect(await endOf(caller.rows('DELETE FROM gone'))).toBe('42501');
  expect(await caller.rows('SELECT pid FROM pg_stat_activity WHERE pid = pg_backend_pid()')).toEqual([[caller.pid]]);
  expect(caller.notices).toEqual([expect.stringContaining('could not list the sessions of node 1')]);
});

it('shows a direct connection only its own server', async () => {
  const { pid } = await on(1);
  expect(await queryOnce(c.cluster.node(2).postgresUri, `SELECT FROM pg_stat_activity WHERE pid = ${pid}`)).toEqual([]);
});

const SIGNALS = [
  [`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'target'`, '57P01'],
  [`SELECT pg_cancel_backend((SELECT pid FROM pg_stat_activity WHERE application_name = 'target'))`, '57014'],
  [`SELECT stop('target')`, '57P01'],
  [`SET jit_above_cost = 0; SELECT stop('target')`, '57P01'],
  [
    `DO $$ BEGIN PERFORM pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name = 'target'; END $$`,
    '57014',
  ],
];

async function targetOn(node: number) {
  const target = await on(node);
  await target.rows(`SET application_name = 'target'`);
  onTestFinished(async () => {
    await queryOnce(c.cluster.node(node).postgresUri, `SELECT pg_terminate_backend(${target.pid}, 30000)`);
  });
  return { ...target, ...(await target.sleep()) };
}

describe.each([1, 2])('a session on node %i', (node) => {
  it.each(SIGNALS)('is signalled through node 2 by %s', async (sql, code) => {
    const target = await targetOn(node);
    expect(await endOf((await on(2, 'dave')).client.query(sql))).toBe('42501');
    await (await on(2)).client.query(sql);
    expect(await target.end).toBe(code);
  });
});

describe('a process ID that two nodes have', () => {
  /** The servers share one machine, where process IDs never coincide. So node 1 reports `pid` for its target. */
  async function reportAs(pid: number): Promise<void> {
    const direct = await c.direct(1);
    await direct.query(UNCHECKED);
    const { rows } = await direct.query<{ query: string; columns: string }>(
      `SELECT pg_get_viewdef(attrelid) AS query, string_agg(attname, ', ' ORDER BY attnum) AS columns
       FROM pg_attribute WHERE attrelid = 'pg_stat_activity'::regclass GROUP BY attrelid`,
    );
    const [{ query, columns }] = rows;
    const define = (sql: string) => direct.query(`CREATE OR REPLACE VIEW pg_catalog.pg_stat_activity AS ${sql}`);
    const changed = columns.replace(' pid', ` CASE application_name WHEN 'target' THEN ${pid} ELSE pid END AS pid`);
    await define(`SELECT ${changed} FROM (${query.replace(';', '')}) a`);
    onTestFinished(async () => {
      await define(query);
    });
  }

  it.each([2, 3])('appears once, if the other is node %i', async (node) => {
    const [, namesake] = [await targetOn(1), await on(node)];
    await reportAs(namesake.pid);
    const sql = `SELECT pid, application_name FROM pg_stat_activity WHERE pid % ${PIDS_PER_NODE} = $1 ORDER BY 1`;
    expect(await (await on(2)).rows(sql, namesake.pid)).toEqual([
      [namesake.pid, node === 2 ? '' : 'target'],
      node === 2 ? [PIDS_PER_NODE + namesake.pid, 'target'] : [3 * PIDS_PER_NODE + namesake.pid, ''],
    ]);
  });

  it.each(SIGNALS)('does not divert %s', async (sql) => {
    const [, here, there] = [await targetOn(1), await on(2), await on(3)];
    for (const namesake of [here, there]) {
      await reportAs(namesake.pid);
      const caller = await on(2);
      await caller.client.query(sql);
      expect(caller.notices).toContainEqual(expect.stringMatching(/is not a PostgreSQL backend process on node 1/));
      expect(await namesake.rows('SELECT 1')).toEqual([[1]]);
    }
  });

  it('is refused unless the transaction has read it from the view', async () => {
    const [, namesake, caller] = [await targetOn(1), await on(2), await on(2)];
    await reportAs(namesake.pid);
    expect(await endOf(caller.rows('SELECT pg_terminate_backend($1)', namesake.pid))).toBe('42P08');
    const sql = 'SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE pid = $1';
    expect(await caller.rows(sql, namesake.pid)).toEqual([[true]]);
    expect(await endOf(namesake.rows('SELECT 1'))).not.toBe('ok');
  });

  it.each([1, 2])('can be signalled through node %i with the number that includes its node', async (node) => {
    const target = await targetOn(1);
    expect(await (await on(node)).rows('SELECT pg_cancel_backend($1)', PIDS_PER_NODE + target.pid)).toEqual([[true]]);
    expect(await target.end).toBe('57014');
  });
});
