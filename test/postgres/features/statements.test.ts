import { beforeAll, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { sessionOn } from '../../support/other-sessions.ts';
import { queryOnce } from '../../support/query-once.ts';

const NODES = [1, 2, 3];
const c = useCluster({ asSuperuser: true, serverSettings: ['shared_preload_libraries = pg_stat_statements'] });
const on = (node: number, user = 'ann') => sessionOn(c.cluster.node(node), user);

async function reset(): Promise<void> {
  const sql = 'SET pg_stat_statements.track = none; SELECT monitoring.pg_stat_statements_reset()';
  for (const node of NODES) await queryOnce(c.cluster.node(node).postgresUri, sql);
}

beforeAll(async () => {
  await c.run(`CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; CREATE ROLE ops LOGIN IN ROLE pg_read_all_stats;
    GRANT ALL ON SCHEMA public TO PUBLIC; CREATE SCHEMA monitoring AUTHORIZATION bob;
    GRANT USAGE ON SCHEMA monitoring TO PUBLIC; SET LOCAL ROLE ann;
    CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (0)`);
  expect(await c.refusal(1, 'TABLE multimaster.statements')).toMatchObject({
    code: '55000',
    hint: expect.stringContaining('CREATE EXTENSION') as string,
  });
  await c.run('CREATE EXTENSION pg_stat_statements SCHEMA monitoring');
});

it('sums up a statement of all nodes, and finds the slowest', async () => {
  await reset();
  for (const node of [1, 3, 3]) await (await on(node)).rows(`UPDATE t SET n = ${node} FROM pg_sleep(0.2)`);
  await (await on(2)).rows('SELECT count(*) FROM t');
  const sql = `SELECT usename, query, nodes, calls::int, rows::int, min_exec_time >= 200, total_exec_time >= 600
    FROM multimaster.statements ORDER BY total_exec_time DESC`;
  expect(await (await on(2, 'ops')).rows(sql)).toEqual([
    ['ann', 'UPDATE t SET n = $1 FROM pg_sleep($2)', [1, 3], 3, 3, true, true],
    ['ann', 'SELECT count(*) FROM t', [2], 1, 1, expect.any(Boolean), expect.any(Boolean)],
  ]);
});

it("lists the clients' statements, and none of the proxy's", async () => {
  const statements = [
    'INSERT INTO t DEFAULT VALUES',
    'CREATE TABLE made (id serial PRIMARY KEY, t int REFERENCES t)',
    'BEGIN',
    'SAVEPOINT s',
    'SELECT id FROM t FOR UPDATE',
    'DELETE FROM made',
    'COMMIT',
    'ALTER TABLE made ADD n int',
    'SELECT pg_advisory_lock(id) FROM t',
    'SELECT pg_advisory_unlock_all()',
    'SELECT pg_advisory_xact_lock($1)',
    'VACUUM ANALYZE made',
    'TRUNCATE made',
    'LISTEN "c"',
    'SELECT pg_sleep($1)',
    'DO $$ BEGIN DELETE FROM made; END $$',
    'SELECT multimaster.token(), count(*) FROM t',
    'SELECT pg_catalog.current_setting($1), id FROM t',
    'DROP TABLE made',
  ];
  const others = ['CREATE INDEX CONCURRENTLY ON t (n)', 'CREATE TEMP TABLE own (n int)', 'NOTIFY c', 'CALL commits()'];
  await c.run('CREATE PROCEDURE commits() LANGUAGE plpgsql AS $$ BEGIN DELETE FROM t WHERE n = 9; COMMIT; END $$');
  await reset();
  const ann = await on(1);
  for (const sql of statements)
    await ann.rows(sql, ...(sql.includes('$1') ? [sql.includes('setting') ? 'role' : 1] : []));
  for (const sql of others) await ann.rows(sql);
  const listed = await (await on(2, 'postgres')).rows('SELECT query FROM multimaster.statements');
  const expected = statements.filter((sql) => !/^(BEGIN|SAVEPOINT|COMMIT)/.test(sql));
  // A procedure that commits runs as a temporary copy.
  expect(listed.flat().sort()).toEqual([...expected, 'CALL pg_temp."commits"()'].sort());
});

it('shows a role what pg_stat_statements would', async () => {
  await reset();
  await (await on(1)).rows('SELECT 1 AS secret');
  const sql = `SELECT usename FROM multimaster.statements WHERE query ~ 'AS secret$'`;
  const seen = [];
  for (const user of ['ann', 'ops', 'bob']) seen.push(await (await on(2, user)).rows(sql));
  expect(seen).toEqual([[['ann']], [['ann']], []]);
  await c.run('REVOKE SELECT ON monitoring.pg_stat_statements FROM PUBLIC');
  await expect((await on(3)).rows(sql)).rejects.toMatchObject({ code: '42501' });
  await c.run('GRANT SELECT ON monitoring.pg_stat_statements TO PUBLIC');
  await c.expectSame();
});
