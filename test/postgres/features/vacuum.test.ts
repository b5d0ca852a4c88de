import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { endOf } from '../../support/lease-cases.ts';
import { sessionOn } from '../../support/other-sessions.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';
import { queryOnce } from '../../support/query-once.ts';

const NODES = [1, 2, 3];
const c = useCluster({ asSuperuser: true, serverSettings: ['autovacuum = off'] });
const on = (node: number, user = 'ann') => sessionOn(c.cluster.node(node), user);

async function valueOn(node: number, sql: string): Promise<unknown> {
  const rows = await queryOnce(c.cluster.node(node).postgresUri, `SELECT (${sql})::text AS value`);
  return rows[0]['value'];
}
const values = (sql: string) => Promise.all(NODES.map((node) => valueOn(node, sql)));
const columnsOf = (table: string) => `SELECT string_agg(attname, ' ' ORDER BY attname) FROM pg_stats
  WHERE tablename = '${table}'`;
const countOf = (what: string, table: string) => `SELECT pg_stat_get_${what}_count('${table}'::regclass)`;
const everywhere = (value: unknown) => NODES.map(() => value);
const SLEEPING = `SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query ~* '^(ANALYZE|VACUUM)'`;
const PENDING = 'SELECT count(*) FROM multimaster.pending_analysis';

let tables = 0;
/** Creates a table of `ann` with 1,000 rows. */
async function create(options = ''): Promise<string> {
  const name = `t${++tables}`;
  const partition = options === '' ? '' : `CREATE TABLE ${name}_all PARTITION OF ${name} DEFAULT;`;
  await c.run(`SET LOCAL ROLE ann; CREATE TABLE ${name} (id int PRIMARY KEY, n int) ${options}; ${partition}
    INSERT INTO ${name} SELECT g, g FROM generate_series(1, 1000) g`);
  return name;
}

/** Creates a table whose analysis runs a PL/pgSQL statement on the given nodes. */
async function createWith(statement: string, nodes = NODES): Promise<string> {
  const name = await create();
  const ports = nodes.map((node) => c.cluster.node(node).postgresPort).join();
  await c.run(`SET LOCAL ROLE ann;
    CREATE FUNCTION ${name}_effect() RETURNS void LANGUAGE plpgsql AS $$ BEGIN ${statement}; END $$;
    CREATE FUNCTION ${name}_key(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
      IF n = 1 AND current_setting('port')::int IN (${ports}) THEN PERFORM public.${name}_effect(); END IF;
      RETURN n; END $$;
    CREATE STATISTICS ${name}_keys ON ${name}_key(n) FROM ${name}`);
  return name;
}
const SLEEP = 'WHILE NOT EXISTS (SELECT FROM public.awake) LOOP PERFORM pg_sleep(0.05); END LOOP';

beforeAll(async () => {
  await c.run(`CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; GRANT ALL ON SCHEMA public TO PUBLIC; SET LOCAL ROLE ann;
    CREATE TABLE awake (); CREATE TABLE written (n int)`);
});

describe('a statement of its own', () => {
  it.each([
    ['ANALYZE $', 'id n', '0'],
    ['ANALYSE VERBOSE public.$ (n)', 'n', '0'],
    ['VACUUM $', null, '1'],
    ['VACUUM (ANALYZE, FREEZE, INDEX_CLEANUP off, PARALLEL 2) $ (id)', 'id', '1'],
    ['VACUUM (ANALYZE false) $', null, '1'],
    ['ANALYZE', 'id n', '0'],
    ['VACUUM (FULL, ANALYZE)', 'id n', '0'],
  ])('%s has run on every node when it returns', async (sql, columns, vacuums) => {
    const table = await create('PARTITION BY RANGE (id)');
    await (await on(c.next())).rows(sql.replace('$', table));
    expect(await values(columnsOf(table))).toEqual(everywhere(columns));
    expect(await values(countOf('vacuum', `${table}_all`))).toEqual(everywhere(vacuums));
  });

  it('reaches every node in the extended protocol', async () => {
    const table = await create();
    await c.batch(2, `ANALYZE ${table}`, 'SELECT');
    expect(await values(countOf('analyze', table))).toEqual(everywhere('1'));
  });

  it.runIf(has('postgresql-15'))('reaches every node from vacuumdb', async () => {
    const table = await create();
    const args = ['--analyze', '--jobs=5', c.cluster.node(3).uri];
    expect((await promisify(execFile)(join(DEBIAN_BIN, 'vacuumdb'), args)).stderr).toBe('');
    for (const what of ['analyze', 'vacuum']) expect(await values(countOf(what, table))).toEqual(everywhere('1'));
  });

  it("uses the client's names and settings, and leaves its temporary table to its own node", async () => {
    const ann = await on(2);
    await c.run(`CREATE SCHEMA "é'\\" AUTHORIZATION ann; SET LOCAL ROLE ann;
      CREATE TABLE "é'\\"."ü; t" AS SELECT g AS "ö""", g FROM generate_series(1, 1000) g`);
    await ann.rows(`SET search_path = "é'\\"; SET default_statistics_target = 4; CREATE TEMP TABLE own AS SELECT 1`);
    await ann.rows('ANALYZE own, "ü; t" ("ö""")');
    const bounds = `SELECT attname || array_length(histogram_bounds, 1) FROM pg_stats WHERE tablename = 'ü; t'`;
    expect([await values(bounds), ann.notices]).toEqual([everywhere('ö"5'), []]);
    expect(await ann.rows(countOf('analyze', 'own'))).toEqual([['1']]);
  });

  it("has the client's rights, and warns once", async () => {
    const [table, bob, superuser] = [await create(), await on(1, 'bob'), await on(2, 'postgres')];
    await bob.rows(`VACUUM ANALYZE ${table}`);
    await superuser.rows('SET ROLE bob');
    await superuser.rows(`ANALYZE ${table}`);
    expect(await values(columnsOf(table))).toEqual(everywhere(null));
    expect([bob.notices.length, superuser.notices.length]).toEqual([1, 1]);
  });

  it.each([
    ['RESET SESSION AUTHORIZATION', /cannot set parameter "session_authorization"/],
    ['INSERT INTO public.written VALUES (1)', /read-only transaction/],
    [`RAISE 'as % and %', current_user, session_user`, /as ann and ann$/],
  ])('gives an expression that runs %s no more rights on another node', async (statement, message) => {
    const [table, ann] = [await createWith(statement, [2]), await on(1)];
    await ann.rows(`ANALYZE ${table}`);
    expect(ann.notices).toEqual([expect.stringMatching(/^ANALYZE failed on node 2: /)]);
    expect(ann.notices[0]).toMatch(message);
  });

  it.each([
    ['ANALYZE nowhere', { code: '42P01' }],
    ['ANALYZE written (nothing)', { code: '42703' }],
    ['  VACUUM (nonsense) written', { code: '42601', position: '11' }],
    ['ANALYZE ("verbose) written; SELECT 1/0; --") written', { code: '42601' }],
    ['SELECT; VACUUM written', { code: '25001' }],
  ])('%s fails as on one server', async (sql, error) => {
    const ann = await on(1);
    await expect(ann.rows(sql)).rejects.toMatchObject(error);
    expect(ann.notices).toEqual([]);
  });

  it.each([
    ['a cancel request', NODES],
    ['a cancel request', [3]],
    ['pg_cancel_backend()', [3]],
    ['statement_timeout', [3]],
  ])('ends everywhere by %s while it runs on %j', async (means, nodes) => {
    const [table, ann] = [await createWith(SLEEP, nodes), await on(1)];
    if (means === 'statement_timeout') await ann.rows(`SET statement_timeout = '3s'`);
    const end = endOf(ann.rows(`VACUUM ANALYZE ${table}`));
    if (means !== 'statement_timeout')
      await expect.poll(() => values(SLEEPING)).toEqual(NODES.map((node) => (nodes.includes(node) ? '1' : '0')));
    if (means === 'a cancel request') await ann.cancelVia(c.cluster.node(2));
    if (means === 'pg_cancel_backend()') {
      await expect.poll(() => valueOn(1, `SELECT query FROM pg_stat_activity WHERE pid = ${ann.pid}`)).toMatch(/^CALL/);
      await c.on(1, `SELECT pg_cancel_backend(${ann.pid})`);
    }
    expect(await end).toBe('57014');
    await expect.poll(() => values(SLEEPING)).toEqual(everywhere('0'));
  });

  it('applies SKIP_LOCKED and lock_timeout on each node', async () => {
    const [table, ann, holder] = [await create(), await on(1), await c.direct(3)];
    await holder.query(`BEGIN; LOCK ${table} IN SHARE UPDATE EXCLUSIVE MODE`);
    await ann.rows(`ANALYZE (SKIP_LOCKED) ${table}`);
    expect(ann.notices).toEqual([expect.stringMatching(/^skipping analyze/)]);
    await ann.rows(`SET lock_timeout = '200ms'`);
    await expect(ann.rows(`VACUUM ${table}`)).rejects.toMatchObject({
      code: '55P03',
      detail: 'This error was reported by node 3.',
    });
  });

  it('delays no write, schema change or job while it runs on another node', async () => {
    const [table, ann] = [await createWith(SLEEP, [3]), await on(1)];
    const end = endOf(ann.rows(`ANALYZE ${table}`));
    await expect.poll(() => values(SLEEPING)).toEqual(['0', '0', '1']);
    for (const node of NODES) await c.on(node, `UPDATE ${table} SET n = n WHERE id = 2`);
    await c.on(2, `ALTER TABLE ${table} ADD added int DEFAULT 1`);
    await c.on(2, 'VACUUM FULL written');
    await c.run('INSERT INTO awake DEFAULT VALUES');
    expect([await end, await valueOn(3, columnsOf(table))]).toEqual(['ok', 'added id n']);
    await c.run('DELETE FROM awake');
  });
});

describe('ANALYZE inside a transaction', () => {
  it.each([
    [['BEGIN', 'ANALYZE @', 'COMMIT']],
    [['BEGIN READ ONLY', 'ANALYZE @', 'COMMIT']],
    [['BEGIN ISOLATION LEVEL SERIALIZABLE', 'SAVEPOINT s', 'ANALYZE @', 'COMMIT']],
    [['UPDATE @ SET n = 0 WHERE id = 1; ANALYZE @']],
    [['DO $$ BEGIN ANALYZE @; END $$']],
    [[`SET default_transaction_isolation = serializable`, 'VACUUM @', 'ANALYZE @']],
    [['DO $$ BEGIN ANALYZE @; COMMIT; END $$']],
    [[`CREATE FUNCTION f_@() RETURNS void LANGUAGE sql AS 'ANALYZE @'`, 'SELECT f_@()']],
    [['CREATE TEMP TABLE own AS SELECT 1', 'BEGIN', 'INSERT INTO own VALUES (2)', 'ANALYZE own, @', 'COMMIT']],
    [['BEGIN', 'ALTER TABLE @ RENAME TO old_@', 'ANALYZE old_@', 'COMMIT', 'ALTER TABLE old_@ RENAME TO @']],
  ])('reaches the other nodes after %j', async (statements) => {
    const [table, ann] = [await create('PARTITION BY RANGE (id)'), await on(c.next())];
    for (const sql of statements) await ann.rows(sql.replaceAll('@', table));
    await expect.poll(() => values(columnsOf(table))).toEqual(everywhere('id n'));
    await expect.poll(() => values(PENDING)).toEqual(everywhere('0'));
  });

  it('does not after a rollback', async () => {
    const [undone, kept] = [await create(), await create()];
    await c.on(1, 'SAVEPOINT s', `ANALYZE ${undone}`, 'ROLLBACK TO s', `ANALYZE ${kept}`);
    await expect.poll(() => values(PENDING)).toEqual(everywhere('0'));
    expect([await values(columnsOf(undone)), await values(columnsOf(kept))]).toEqual([null, 'id n'].map(everywhere));
  });

  it('commits without waiting for them, and their analysis gives way to a schema change', async () => {
    const table = await createWith(SLEEP, [2, 3]);
    await c.on(1, 'SELECT', `ANALYZE ${table}`);
    await expect.poll(() => values(SLEEPING)).toEqual(['0', '1', '1']);
    await c.on(1, `ALTER TABLE ${table} ALTER n SET NOT NULL`);
    await c.on(2, `ALTER TABLE ${table} ALTER n DROP NOT NULL`);
    await c.run('INSERT INTO awake DEFAULT VALUES');
    await expect.poll(() => values(columnsOf(table))).toEqual(everywhere('id n'));
    await c.run('DELETE FROM awake');
  });
});

it('a node that was away analyzes what the others have, under the same rights', async () => {
  const [named, inBlock, foreign, dropped] = [await create(), await create(), await create(), await create()];
  const [ann, bob] = [await on(1), await on(2, 'bob')];
  await c.cluster.dev('kill', '3', 'proxy');
  await ann.rows('SET default_statistics_target = 4');
  await ann.rows(`VACUUM ANALYZE ${named}, ${dropped}`);
  await ann.rows(`BEGIN; ANALYZE ${inBlock}; COMMIT`);
  await bob.rows('ANALYZE');
  await ann.rows(`ALTER TABLE ${named} RENAME TO renamed; DROP TABLE ${dropped}`);
  expect(ann.notices).toEqual([]);
  await c.cluster.dev('start', '3', 'proxy');
  const bounds = (table: string) =>
    `SELECT max(array_length(histogram_bounds, 1)) FROM pg_stats WHERE tablename = '${table}'`;
  for (const table of ['renamed', inBlock]) await expect.poll(() => values(bounds(table))).toEqual(everywhere('5'));
  await expect.poll(() => values(PENDING)).toEqual(everywhere('0'));
  expect(await values(columnsOf(foreign))).toEqual(everywhere(null));
  await c.expectSame();
});
