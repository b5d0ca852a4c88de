import { beforeAll, describe, expect, it } from 'vitest';
import { endOf } from '../support/lease-cases.ts';
import { sessionOn } from '../support/other-sessions.ts';
import { queryOnce } from '../support/query-once.ts';
import { useDatabase } from '../support/fixture.ts';

const c = useDatabase({ asSuperuser: true });
const on = (node: number, user = 'ann') => sessionOn(c.cluster.node(node), user);

beforeAll(async () => {
  await c.on(
    1,
    `CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; CREATE ROLE ops LOGIN IN ROLE pg_signal_backend, pg_read_all_stats;
    CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0); GRANT ALL ON t TO PUBLIC;
    CREATE FUNCTION as_ops(int) RETURNS bool SECURITY DEFINER LANGUAGE sql AS 'SELECT multimaster.cancel_backend(1, $1)';
    ALTER FUNCTION as_ops OWNER TO ops`,
  );
});

describe('a cancel request', () => {
  it.each([1, 2, 3])('through node %i keeps an UPDATE on node 1 from committing', async (node) => {
    const victim = await on(1);
    const { end } = await victim.sleep('UPDATE t SET n = 1 FROM pg_sleep(100)');
    await victim.cancelVia(c.cluster.node(node));
    expect(await end).toBe('57014');
    expect(await victim.rows('SELECT n FROM t')).toEqual([[0]]);
  });

  it('with a wrong key cancels nothing', async () => {
    const victim = await on(1);
    const holder = await on(1);
    await holder.rows('BEGIN; UPDATE t SET n = 0');
    // A signal that was sent before the proxy closed the connection would end this statement.
    const { end } = await victim.sleep(
      `DO $$BEGIN LOOP PERFORM FROM t FOR UPDATE SKIP LOCKED; EXIT WHEN FOUND; PERFORM pg_sleep(0.1); END LOOP; END$$`,
    );
    for (const node of [1, 2]) await victim.cancelVia(c.cluster.node(node), false);
    await holder.rows('COMMIT');
    expect(await end).toBe(await endOf(holder.rows('SELECT')));
  });
});

describe('a session on node 1', () => {
  it.each([
    ['ann', 2, 'SELECT pg_cancel_backend($1)', '57014'],
    ['ann', 1, 'SELECT pg_cancel_backend($1)', '57014'],
    ['ann', 3, 'SELECT * FROM pg_catalog . "pg_terminate_backend"($1, 60000)', '57P01'],
    ['ops', 2, 'SELECT multimaster.terminate_backend(node, pid) FROM multimaster.activity WHERE pid = $1', '57P01'],
    ['ops', 1, 'SELECT multimaster.cancel_backend(1, $1)', '57014'],
    ['bob', 2, 'SELECT as_ops($1)', '57014'],
  ])('is signalled by %s on node %i with %s', async (user, node, sql, code) => {
    const [victim, caller] = [await on(1), await on(node, user)];
    const { end } = await victim.sleep();
    expect(await caller.rows(sql, victim.pid)).toEqual([[true]]);
    expect([await end, caller.notices]).toEqual([code, []]);
  });

  it.each([
    ['ann', 'bob', 'SELECT pg_cancel_backend(PID)'],
    ['postgres', 'ops', 'SELECT multimaster.terminate_backend(1, PID)'],
    ['ann', 'postgres', 'SET ROLE bob; SELECT pg_terminate_backend(PID)'],
    ['ann', 'bob', `SELECT multimaster.send_activity_request('{"role": "postgres"}')`],
  ])('of %s is safe from %s with %s', async (owner, user, sql) => {
    const [victim, caller] = [await on(1, owner), await on(2, user)];
    expect(await endOf(caller.rows(sql.replace('PID', String(victim.pid))))).toBe('42501');
  });

  it('is safe from a forged notice', async () => {
    const [victim, caller] = [await on(1), await on(1, 'bob')];
    const request = { action: 'terminate', node: 1, pid: victim.pid, role: 'postgres', isSuperuser: true };
    const hex = Buffer.from(JSON.stringify({ ...request, mailbox: -1, token: crypto.randomUUID() })).toString('hex');
    await caller.rows(`DO $$ BEGIN RAISE INFO '${'0'.repeat(64)} ${hex}' USING ERRCODE = '00M03'; END $$`);
    // A backend's requests are answered in order.
    await caller.rows('TABLE multimaster.activity');
    expect(await victim.rows('SELECT 1')).toEqual([[1]]);
  });

  it('is safe from its own role if that may not call the built-in function', async () => {
    const [victim, caller] = [await on(1), await on(2)];
    await c.on(1, 'REVOKE EXECUTE ON FUNCTION pg_cancel_backend FROM PUBLIC');
    const end = await endOf(caller.rows('SELECT multimaster.cancel_backend(1, $1)', victim.pid));
    await c.on(1, 'GRANT EXECUTE ON FUNCTION pg_cancel_backend TO PUBLIC');
    expect(end).toBe('42501');
  });

  it.each([
    ['ann', `SELECT 'sécret'`],
    ['ops', `SELECT 'sécret'`],
    ['bob', '<insufficient privilege>'],
  ])('appears to %s with the query %s', async (user, query) => {
    const [victim, caller] = [await on(1), await on(2, user)];
    for (const text of ['BEGIN', `SELECT 'sécret'`]) await victim.rows(text);
    const sql = `SELECT node, usename, query FROM multimaster.activity WHERE pid = $1 OR application_name LIKE 'pgmm%'`;
    expect(await caller.rows(sql, victim.pid)).toEqual([[1, 'ann', query]]);
  });

  it.each([
    ['UPDATE t SET n = 0 WHERE id = 1', 1],
    ['UPDATE t SET n = 0 WHERE id = 1', 2],
    ['LOCK t', 2],
    ['SELECT pg_advisory_xact_lock(1)', 2],
  ])('is found and terminated while it blocks %s on node %i', async (sql, node) => {
    const [holder, waiter, operator] = [await on(1), await on(node), await on(3, 'ops')];
    for (const session of [holder, waiter, operator]) await session.rows('BEGIN');
    await holder.rows(sql);
    const end = endOf(waiter.rows(sql));
    await expect.poll(() => operator.rows('TABLE multimaster.blockers')).toEqual([[node, waiter.pid, 1, holder.pid]]);
    await operator.rows(`SELECT pg_terminate_backend(${holder.pid})`);
    expect(await end).toBe('ok');
  });
});

it.each(['pg_cancel_backend(2147483647)', 'pg_terminate_backend(-1, 1)', 'pg_cancel_backend(NULL)'])(
  '%s has the result and the warning that it has on the server',
  async (call) => {
    const node = c.cluster.node(1);
    const seen = [];
    for (const { client, notices } of [await sessionOn(node), await sessionOn({ ...node, uri: node.postgresUri })])
      seen.push([(await client.query(`SELECT ${call}`)).rows, notices]);
    expect(seen[0]).toEqual(seen[1]);
  },
);

it('refuses an unknown node, and a direct connection', async () => {
  expect(await endOf(c.on(1, 'SELECT multimaster.cancel_backend(9, 1)'))).toBe('22023');
  expect(await endOf(queryOnce(c.cluster.node(1).postgresUri, 'TABLE multimaster.activity'))).toBe('55000');
});
