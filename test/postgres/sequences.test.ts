import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import pg from 'pg';
import { TestCluster } from '../support/cluster.ts';

describe('sequences', () => {
  let cluster: TestCluster;
  let nodes: pg.Client[];

  beforeAll(async () => {
    cluster = await TestCluster.start();
    await cluster.ready();
    nodes = [1, 2, 3].map((id) => new pg.Client({ connectionString: cluster.node(id).uri }));
    for (const node of nodes) {
      await node.connect();
      // Each uses at once what another one has created, truncated or set.
      await node.query('SET synchronous_commit = remote_apply');
    }
  });
  afterAll(async () => {
    for (const node of nodes) await node.end();
    await cluster.stop();
  });
  beforeEach(async () => {
    await nodes[0].query('DROP TABLE IF EXISTS t; DROP SEQUENCE IF EXISTS s');
    await nodes[0].query('CREATE TABLE t (id serial PRIMARY KEY, v int)');
  });

  const ids = async (node: number, rows = 1): Promise<number[]> => {
    const sql = `INSERT INTO t (v) SELECT 0 FROM generate_series(1, ${rows}) RETURNING id`;
    return (await nodes[node - 1].query<{ id: number }>(sql)).rows.map(({ id }) => id);
  };
  const value = async (node: number, sql: string): Promise<number> =>
    Number(Object.values((await nodes[node - 1].query<Record<string, string>>(sql)).rows[0])[0]);

  it('count without a gap on one node, past the end of its first block, and are in the catalog as declared', async () => {
    expect([await ids(1, 2), await ids(1)]).toEqual([[1, 2], [3]]);
    await nodes[0].query('INSERT INTO t (v) SELECT 0 FROM generate_series(1, 100000)');
    expect(await ids(1)).toEqual([100_004]);
    for (const node of [1, 2, 3])
      expect(await value(node, `SELECT seqincrement FROM pg_sequence WHERE seqrelid = 't_id_seq'::regclass`)).toBe(1);
  });

  it('give each node values of its own, also where many are wanted at once', async () => {
    await Promise.all([ids(1), ids(2), ids(3)]);
    // No room behind the first block: the statement is run again with values from elsewhere, and its client hears
    // nothing of that.
    await nodes[0].query('INSERT INTO t (v) SELECT 0 FROM generate_series(1, 50000)');
    await Promise.all([ids(1, 10), ids(2, 10), ids(3, 10)]);
    expect(await value(1, 'SELECT count(DISTINCT id) FROM t')).toBe(50_033);
  });

  it('go on everywhere from where they are put, by setval or a restart', async () => {
    await Promise.all([ids(1), ids(2)]);
    await nodes[1].query(`SELECT pg_catalog.setval('public.t_id_seq', 100000, true)`);
    expect(await ids(2)).toEqual([100_001]);
    for (const node of [1, 3]) expect((await ids(node))[0]).toBeGreaterThan(100_001);
    await nodes[2].query('TRUNCATE t RESTART IDENTITY');
    expect(await ids(3)).toEqual([1]);
    expect((await ids(1))[0]).toBeGreaterThan(1);
    await nodes[0].query('ALTER SEQUENCE t_id_seq RESTART WITH 500');
    expect(await ids(1)).toEqual([500]);
  });

  it('of few values can be used up whole, and count downwards and in steps', async () => {
    await nodes[0].query('CREATE SEQUENCE s AS smallint');
    expect(await value(1, `SELECT max(nextval('s')) FROM generate_series(1, 32767)`)).toBe(32_767);
    await expect(value(1, `SELECT nextval('s')`)).rejects.toMatchObject({ code: '2200H' });
    await nodes[0].query('DROP SEQUENCE s');
    await nodes[1].query('CREATE SEQUENCE s INCREMENT -5 START -10');
    expect([await value(2, `SELECT nextval('s')`), await value(2, `SELECT nextval('s')`)]).toEqual([-10, -15]);
    expect((await value(3, `SELECT nextval('s')`)) % 5).toBe(-0);
  });

  it('take new bounds that nodes which have used no value are far beyond, and share what is left', async () => {
    await nodes[0].query('DROP TABLE t; CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, v int)');
    expect(await ids(1)).toEqual([1]);
    // The one that asks has used none either.
    await nodes[1].query('ALTER TABLE t ALTER id TYPE smallint');
    expect(await ids(1)).toEqual([2]);
    for (const node of [2, 3]) expect((await ids(node))[0]).toBeLessThan(32_768);
    await nodes[0].query('CREATE SEQUENCE s');
    expect(await value(1, `SELECT nextval('s')`)).toBe(1);
    await nodes[0].query('ALTER SEQUENCE s MAXVALUE 100');
    const values = [];
    for (const node of [1, 2, 3]) values.push(await value(node, `SELECT nextval('s')`));
    expect([values[0], new Set(values).size, Math.max(...values) <= 100]).toEqual([2, 3, true]);
    await expect(nodes[2].query('ALTER SEQUENCE s MAXVALUE 1')).rejects.toMatchObject({ code: '22023' });
  });
});
