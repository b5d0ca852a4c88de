import { beforeAll, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';
import { majorOf } from '../support/postgres.ts';
import { waitFor } from '../support/wait-for.ts';

const c = useDatabase({ asSuperuser: true });
const is19 = (await majorOf()) >= 19;
const FILE = `SELECT pg_relation_filenode('t') AS file`;
const upsert = (id: number, rest = ''): string =>
  `INSERT INTO t VALUES (${id}, 0) ON CONFLICT (id) DO SELECT ${rest} RETURNING n`;

beforeAll(async () => {
  await c.on(1, 'CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 10), (2, NULL), (3, 30)');
});

it('a syntax error is reported by PostgreSQL, and fails its transaction block', async () => {
  const client = await c.connect(1);
  await client.query('BEGIN');
  await expect(client.query('FROBNICATE t')).rejects.toMatchObject({ code: '42601', position: '1' });
  await expect(client.query('SELECT 1')).rejects.toMatchObject({ code: '25P02' });
});

describe.runIf(is19)('SQL of PostgreSQL 19 that is refused', () => {
  it.each([
    ['REPACK t', 'VACUUM FULL'],
    ['REPACK (CONCURRENTLY) t', 'VACUUM FULL'],
    ['REPACK t USING INDEX t_pkey', 'CLUSTER'],
    [`WAIT FOR LSN '0/1' WITH (MODE 'primary_flush')`, 'multimaster.read_after'],
    ['CREATE PUBLICATION p FOR ALL TABLES, ALL SEQUENCES', 'setval()'],
    ['ALTER SUBSCRIPTION s REFRESH SEQUENCES', 'setval()'],
    ['CREATE PUBLICATION p FOR ALL TABLES EXCEPT (TABLE t)', 'List the tables'],
    ['ALTER PUBLICATION p SET ALL TABLES', 'List the tables'],
    ['CREATE SUBSCRIPTION s SERVER f PUBLICATION p', 'CONNECTION'],
    ['CREATE FOREIGN DATA WRAPPER w NO CONNECTION', 'CONNECTION'],
    ['ALTER SYSTEM SET search_path TO NULL', 'RESET'],
    ['ALTER ROLE CURRENT_USER SET search_path = NULL', 'RESET'],
  ])('%s', async (sql, hint) => {
    const refusal = { code: '0A000', hint: expect.stringContaining(hint) as string };
    const client = await c.connect(1);
    const before = (await client.query(FILE)).rows;
    await expect(client.query(sql)).rejects.toMatchObject(refusal);
    await expect(client.query(`DELETE FROM t; COMMIT; ${sql}`)).rejects.toMatchObject(refusal);
    await expect(c.batch(1, sql)).rejects.toMatchObject({ sqlstate: '0A000' });
    await client.query('BEGIN; DELETE FROM t');
    await expect(client.query(sql)).rejects.toMatchObject(refusal);
    expect((await client.query('COMMIT')).command).toBe('ROLLBACK');
    expect((await client.query(FILE)).rows).toEqual(before);
    expect(await c.rows('SELECT count(*) FROM t')).toEqual([['3']]);
  });

  it.each(['CREATE PUBLICATION p FOR ALL SEQUENCES', 'CREATE PUBLICATION p FOR ALL TABLES EXCEPT (TABLE t)'])(
    '%s inside a function',
    async (sql) => {
      expect(await c.refusal(1, `DO $$BEGIN EXECUTE '${sql}'; END$$`)).toMatchObject({ code: '0A000' });
      await c.expectSame();
    },
  );

  it('a subscription that retains dead rows', async () => {
    const sql = `CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false, retain_dead_tuples)`;
    expect(await c.refusal(1, sql)).toMatchObject({ code: '0A000', message: /retain_dead_tuples/ });
  });
});

describe.runIf(is19)('SQL of PostgreSQL 19 that is supported', () => {
  it('ON CONFLICT DO SELECT', async () => {
    expect((await c.on(2, upsert(1))).rows).toEqual([{ n: 10 }]);
    expect((await c.on(2, upsert(4), upsert(1, 'FOR UPDATE WHERE t.n < 0'))).rows).toEqual([]);
    await c.on(1, `PREPARE get AS ${upsert(4, 'FOR SHARE')}; EXECUTE get; COMMIT; ${upsert(5)}`);
    expect(await c.rows('SELECT id FROM t WHERE id > 3 ORDER BY 1')).toEqual([['4'], ['5']]);
  });

  it.each([
    ['an insertion makes DO SELECT wait', 'INSERT INTO t VALUES (6, 60)', upsert(6), 60],
    [
      'DO SELECT FOR UPDATE makes an update wait',
      upsert(3, 'FOR UPDATE'),
      'UPDATE t SET n = 31 WHERE id = 3 RETURNING n',
      31,
    ],
    ['an update makes DO SELECT FOR SHARE wait', 'UPDATE t SET n = 61 WHERE id = 6', upsert(6, 'FOR SHARE'), 61],
  ])('on another node, %s', async (_name, first, second, n) => {
    const [holder, waiter] = [await c.connect(1), await c.connect(2)];
    await holder.query('BEGIN');
    await holder.query(first);
    const [{ pid }] = (await waiter.query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows;
    const result = waiter.query(second);
    const waits = `SELECT FROM multimaster.table_waits WHERE pid = ${pid}
      UNION ALL SELECT FROM pg_stat_activity WHERE pid = ${pid} AND wait_event_type = 'Lock'`;
    const isWaiting = waitFor('the statement waits', async () => (await c.on(2, waits)).rowCount! > 0);
    expect(await Promise.race([result.then(() => 'has not waited'), isWaiting])).toBe(true);
    await holder.query('COMMIT');
    expect((await result).rows).toEqual([{ n }]);
  });

  it('IGNORE NULLS in schema statements', async () => {
    const query = 'SELECT lag(n) IGNORE NULLS OVER (ORDER BY id) AS m, id FROM t';
    await c.each(
      `CREATE VIEW v AS ${query}`,
      `CREATE TABLE filled AS ${query}`,
      `DO $$BEGIN CREATE MATERIALIZED VIEW mv AS ${query}; END$$`,
    );
    for (const name of ['v', 'filled', 'mv'])
      expect(await c.rows(`SELECT m FROM ${name} WHERE id = 3`)).toEqual([['10']]);
  });

  it('REPACK inside a function, which marks the index on all nodes as CLUSTER does', async () => {
    await c.on(1, `DO $$BEGIN REPACK t USING INDEX t_pkey; END$$`);
    expect(await c.rows(`SELECT indisclustered FROM pg_index WHERE indrelid = 't'::regclass`)).toEqual([['t']]);
  });

  it('COPY in the format JSON', async () => {
    const data = await c.copyOut(1, 'COPY (SELECT n FROM t WHERE id = 1) TO STDOUT (FORMAT json, FORCE_ARRAY)');
    expect(JSON.parse(data.toString())).toEqual([{ n: 10 }]);
  });

  it('COPY with ON_ERROR set_null', async () => {
    await c.copyIn(1, 'COPY t FROM STDIN (ON_ERROR set_null, HEADER 2)', [Buffer.from('a\nb\n7\tx\n')]);
    expect(await c.rows('SELECT n FROM t WHERE id = 7')).toEqual([[null]]);
  });

  it('SET TO NULL, and CHECKPOINT with options', async () => {
    const client = await c.connect(1);
    await client.query('SET search_path TO NULL');
    expect((await client.query('SHOW search_path')).rows).toEqual([{ search_path: '' }]);
    expect((await client.query('CHECKPOINT (MODE fast)')).command).toBe('CHECKPOINT');
  });

  it('the new types, and the new methods of JSON paths', async () => {
    const path = '$.a.replace("a", "b").lower().ltrim("x").btrim().split_part(",", 2).initcap() + (1 + 2)';
    await c.on(
      1,
      `CREATE TABLE typed (o oid8, p jsonpath); INSERT INTO typed VALUES ('18446744073709551615', '${path}')`,
    );
    await c.on(
      2,
      `ALTER TABLE typed ADD d regdatabase DEFAULT to_regdatabase(current_database()), ADD r date DEFAULT
      random('2000-01-01'::date, '2100-01-01')`,
    );
    const printed = `multimaster.jsonpath_item(multimaster.stored_bytes(p), 4)::jsonpath::text = p::text`;
    expect(await c.rows(`SELECT o, d, ${printed} FROM typed`)).toEqual([
      ['18446744073709551615', c.cluster.database, 't'],
    ]);
    await c.expectSame();
  });

  it('the new column of pg_get_sequence_data()', async () => {
    await c.each('CREATE SEQUENCE q', `SELECT nextval('q')`);
    const sql = `SELECT last_value, is_called, page_lsn IS NOT NULL FROM pg_get_sequence_data('q')`;
    expect(await c.rows(sql)).toEqual([['1', 't', 't']]);
  });

  it('UNLISTEN, whose commit has the same trace as that of NOTIFY', async () => {
    const client = await c.connect(1);
    for (const sql of ['LISTEN a', 'UNLISTEN a', 'UNLISTEN *'])
      await expect(client.query(sql)).resolves.toHaveProperty('command', sql.split(' ')[0]);
  });

  it('ALTER CONSTRAINT ENFORCED for a check constraint', async () => {
    await c.each(
      'CREATE TABLE checked (n int CONSTRAINT k CHECK (n > 0) NOT ENFORCED)',
      'INSERT INTO checked VALUES (0)',
    );
    expect(await c.refusal(1, 'ALTER TABLE checked ALTER CONSTRAINT k ENFORCED')).toMatchObject({ code: '23514' });
    await c.each('DELETE FROM checked', 'ALTER TABLE checked ALTER CONSTRAINT k ENFORCED');
    expect(await c.refusal(2, 'INSERT INTO checked VALUES (0)')).toMatchObject({ code: '23514' });
  });

  it('GRANTED BY another role', async () => {
    const [giver, taker] = ['giver', 'taker'].map((name) => `${name}_${c.cluster.database}`);
    await c.on(1, `CREATE ROLE ${giver}; CREATE ROLE ${taker}; GRANT SELECT ON t TO ${giver} WITH GRANT OPTION`);
    await c.on(2, `GRANT SELECT ON t TO ${taker} GRANTED BY ${giver}`);
    expect(await c.rows(`SELECT relacl FROM pg_class WHERE oid = 't'::regclass`)).toEqual([
      [expect.stringContaining(`${taker}=r/${giver}`)],
    ]);
    await c.on(1, `REVOKE SELECT ON t FROM ${giver} CASCADE; DROP ROLE ${giver}, ${taker}`);
  });

  it('the functions for extended statistics', async () => {
    await c.each('CREATE STATISTICS st (ndistinct) ON id, n FROM t', 'ANALYZE t');
    await c.on(1, `SELECT pg_clear_extended_stats('public', 't', 'public', 'st', false)`);
    expect((await c.on(1, `SELECT FROM pg_stats_ext WHERE statistics_name = 'st'`)).rowCount).toBe(0);
    await c.expectSame();
  });
});
