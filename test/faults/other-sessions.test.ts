import { beforeAll, expect, it } from 'vitest';
import { endOf } from '../support/lease-cases.ts';
import { sessionOn } from '../support/other-sessions.ts';
import { queryOnce } from '../support/query-once.ts';
import { useCluster } from '../support/fixture.ts';

const c = useCluster({ defaultTimers: true, asSuperuser: true, settings: { session: { workers: 0 } } });
const on = (node: number, user?: string, database?: string) => sessionOn(c.cluster.node(node), user, database);

beforeAll(async () => {
  await c.on(1, 'CREATE ROLE ann LOGIN CREATEDB');
});

it('DROP DATABASE points its owner to FORCE, which ends the sessions of other nodes', async () => {
  const owner = await on(1, 'ann');
  await owner.rows('CREATE DATABASE scratch');
  const { end } = await (await on(2, 'ann', 'scratch')).sleep();
  await expect(owner.rows('DROP DATABASE scratch')).rejects.toMatchObject({
    code: '55006',
    hint: expect.stringContaining('WITH (FORCE)') as string,
  });
  await owner.rows('DROP DATABASE scratch WITH (FORCE)');
  expect(await end).toBe('57P01');
});

it('refuses a process ID that two other nodes have', async () => {
  // The servers share one machine, where process IDs never coincide. The failure rolls the replacement back.
  const sql = `SET session_replication_role = replica; SET multimaster.quiet = on;
    CREATE OR REPLACE FUNCTION multimaster.from_nodes(action text, target integer, pid integer)
    RETURNS TABLE (node integer, item jsonb) LANGUAGE sql AS $$ VALUES (2, '{}'::jsonb), (3, '{}') $$;
    SELECT multimaster.pg_terminate_backend(2147483647)`;
  await expect(queryOnce(c.cluster.node(1).postgresUri, sql)).rejects.toThrow('PID 2147483647 exists on nodes 2, 3');
});

it('reaches the other sessions while a node is suspended, and names that node', async () => {
  const [victim, caller, superuser] = [await on(1, 'ann'), await on(2, 'ann'), await on(2)];
  const { end } = await victim.sleep();
  await c.cluster.dev('pause', '3');
  await victim.cancelVia(c.cluster.node(2));
  expect(await end).toBe('57014');
  await expect.poll(() => caller.rows('SELECT state FROM multimaster.nodes WHERE id = 3')).toEqual([['excluded']]);
  for (const session of [caller, superuser])
    expect(await session.rows('SELECT DISTINCT node FROM multimaster.activity ORDER BY 1')).toEqual([[1], [2]]);
  const sql = 'SELECT usename FROM pg_stat_activity WHERE pid = $1 AND txid_current() > 0';
  expect(await caller.rows(sql, victim.pid)).toEqual([['ann']]);
  expect(caller.notices).toEqual(['could not list the sessions of node 3: node 3 is not a member of the cluster']);
  expect(superuser.notices).toEqual([expect.stringMatching(/node 3 did not answer|no link to node 3/)]);
  expect(await endOf(superuser.rows('SELECT multimaster.cancel_backend(3, 1)'))).toBe('55000');
  await c.cluster.dev('resume', '3');
});

it('lists the sessions for a write when a node has just crashed, but not without a majority', async () => {
  const [other, caller] = [await on(1, 'ann'), await on(2)];
  await expect.poll(() => caller.rows('SELECT state FROM multimaster.nodes WHERE id = 3')).toEqual([['member']]);
  const read = `SELECT count(*)::int FROM pg_stat_activity WHERE pid IN (${other.pid}, ${caller.pid})`;
  await c.cluster.dev('kill', '3', 'proxy');
  expect(await caller.rows(`${read} AND txid_current() > 0`)).toEqual([[2]]);
  await caller.rows('BEGIN');
  await c.cluster.dev('kill', '1', 'proxy');
  expect(await endOf(caller.rows(read))).toBe('55000');
  for (const node of ['1', '3']) await c.cluster.dev('start', node, 'proxy');
});
