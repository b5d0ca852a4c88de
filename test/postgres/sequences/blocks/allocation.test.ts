import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import pg from 'pg';
import { TestCluster } from '../../../support/cluster.ts';
import { duringUpgrade } from '../../../support/held-version.ts';
import { openClient } from '../../../support/clients.ts';

// These tests turn `sequences.ordered` off, so a node stays in its block until it must leave it.
// order.test.ts covers the default.
describe('sequences with blocks', () => {
  let cluster: TestCluster;
  let nodes: pg.Client[];

  beforeAll(async () => {
    cluster = await TestCluster.start({ ...(await duringUpgrade()), settings: { sequences: { ordered: false } } });
    await cluster.ready();
    nodes = [1, 2, 3].map((id) => new pg.Client({ connectionString: cluster.node(id).uri }));
    for (const node of nodes) {
      await node.connect();
      // The tests use a sequence on one node right after creating, restarting or setting it on another.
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
    // Another node owns the values after the first block, so the proxy transparently retries this INSERT in a new
    // block.
    await nodes[0].query('INSERT INTO t (v) SELECT 0 FROM generate_series(1, 50000)');
    await Promise.all([ids(1, 10), ids(2, 10), ids(3, 10)]);
    expect(await value(1, 'SELECT count(DISTINCT id) FROM t')).toBe(50_033);
  });

  it('continue on all nodes from the position set by setval() or RESTART', async () => {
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

  it('with a small range can be used up completely, also descending and with larger increments', async () => {
    await nodes[0].query('CREATE SEQUENCE s AS smallint');
    expect(await value(1, `SELECT max(nextval('s')) FROM generate_series(1, 32767)`)).toBe(32_767);
    await expect(value(1, `SELECT nextval('s')`)).rejects.toMatchObject({ code: '2200H' });
    await nodes[0].query('DROP SEQUENCE s');
    await nodes[1].query('CREATE SEQUENCE s INCREMENT -5 START -10');
    expect([await value(2, `SELECT nextval('s')`), await value(2, `SELECT nextval('s')`)]).toEqual([-10, -15]);
    expect((await value(3, `SELECT nextval('s')`)) % 5).toBe(-0);
  });

  it('accept new bounds that exclude the unused blocks of other nodes, and share the remaining values', async () => {
    await nodes[0].query('DROP TABLE t; CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, v int)');
    expect(await ids(1)).toEqual([1]);
    // Node 2, which runs the ALTER TABLE, has itself used no value.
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

  it.each([
    `COMMENT ON SEQUENCE t_id_seq IS 'restart'`,
    'ALTER SEQUENCE t_id_seq CACHE 1',
    'ALTER SEQUENCE t_id_seq OWNED BY t.id',
    'DO $$ BEGIN ALTER SEQUENCE t_id_seq AS bigint; END $$',
  ])('repeat no value after %s on a node that has used none', async (sql) => {
    const [first] = await ids(2);
    await nodes[0].query(sql);
    expect([await ids(2), await ids(1)]).toEqual([[first + 1], [1]]);
  });

  it.each(['ALTER SEQUENCE t_id_seq RESTART', 'DO $$ BEGIN ALTER SEQUENCE t_id_seq RESTART; END $$'])(
    'begin again after %s on a node that has used none',
    async (sql) => {
      const before = await ids(2);
      await nodes[0].query(`DELETE FROM t; ${sql}`);
      expect([await ids(1), await ids(2)]).toEqual([[1], before]);
    },
  );

  it('continue on every node after a value that setval() has given, wherever it is called', async () => {
    await Promise.all([ids(1), ids(2)]);
    const [highest] = await ids(3);
    await nodes[1].query(`SELECT setval('t_id_seq', 40000)`);
    expect(await ids(2)).toEqual([40_001]);
    expect((await ids(1))[0]).toBeGreaterThan(highest);

    await nodes[0].query(`CREATE FUNCTION put(n int) RETURNS bigint LANGUAGE sql AS $$SELECT setval('t_id_seq', n)$$`);
    await nodes[2].query(`BEGIN; SELECT put(${highest + 10}); COMMIT; DROP FUNCTION put`);
    expect(await ids(3)).toEqual([highest + 11]);
    expect((await ids(2))[0]).toBeGreaterThan(highest + 11);

    const prepared = { name: 'put', text: `SELECT setval('t_id_seq', $1)` };
    for (const position of [500_000, 500_100]) await nodes[0].query({ ...prepared, values: [position] });
    expect(await ids(1)).toEqual([500_101]);
    expect((await ids(2))[0]).toBeGreaterThan(500_101);
  });

  it('report an error of setval() as one server does', async () => {
    await expect(nodes[0].query(`SELECT setval('t_id_seq', 0)`)).rejects.toMatchObject({
      code: '22003',
      where: undefined,
    });
  });

  it("continue elsewhere if a node's first statement runs into another node's values", async () => {
    await ids(2);
    await nodes[0].query('INSERT INTO t (v) SELECT 0 FROM generate_series(1, 33000)');
    await nodes[0].query('BEGIN; INSERT INTO t DEFAULT VALUES; COMMIT');
    expect(await value(3, 'SELECT count(*) FROM t')).toBe(33_002);
  });

  /** Takes values in a transaction that is rolled back. */
  const waste = (node: number, sequence: string, count: number) =>
    nodes[node - 1].query(`BEGIN; SELECT count(nextval('${sequence}')) FROM generate_series(1, ${count}); ROLLBACK`);

  it('serve the other nodes after a load that ran past its block was rolled back', async () => {
    await Promise.all([ids(1), ids(2)]);
    await waste(2, 't_id_seq', 34_000);
    await nodes[2].query('BEGIN; INSERT INTO t DEFAULT VALUES; COMMIT');
    await ids(2);
    expect(await value(1, 'SELECT count(*) FROM t')).toBe(4);
  });

  it('repeat no value in transactions that write nothing else', async () => {
    await nodes[0].query('CREATE SEQUENCE s MAXVALUE 9999');
    const values = [];
    for (const node of [1, 2, 2, ...Array<number>(30).fill(1)]) values.push(await value(node, `SELECT nextval('s')`));
    expect(new Set(values).size).toBe(values.length);

    await Promise.all([ids(1), ids(2)]);
    await waste(1, 't_id_seq', 32_767);
    expect((await nodes[0].query('INSERT INTO t DEFAULT VALUES ON CONFLICT DO NOTHING')).rowCount).toBe(1);
  });

  it("leave another node's values after a duplicate key, even if no column owns them", async () => {
    await nodes[0].query('ALTER SEQUENCE t_id_seq OWNED BY NONE; ALTER SEQUENCE t_id_seq RENAME TO s');
    await Promise.all([ids(1), ids(2, 100)]);
    await waste(1, 's', 32_767);
    expect((await ids(1))[0]).toBeGreaterThan(32_868);
  });

  it.each(['READ COMMITTED', 'REPEATABLE READ'])('have a new block when a %s commit needs one', async (level) => {
    await ids(1);
    const [taken] = await ids(2);
    const superuser = await openClient(Object.assign(new URL(cluster.node(1).uri), { username: 'postgres' }).href);
    // In one Query, the last statement follows the commit without delay.
    const results = await superuser.query<{ end: number }>(`BEGIN ISOLATION LEVEL ${level};
      INSERT INTO t (v) SELECT count(nextval('t_id_seq')) FROM generate_series(1, 25000); COMMIT;
      SELECT upper(held)::int AS end FROM multimaster.sequence_block
      WHERE sequence = 't_id_seq'::regclass AND node = 1`);
    await superuser.end();
    expect([results].flat().at(-1)?.rows[0].end).toBeGreaterThan(taken);
  });

  it('move to a new block while a transaction that has used them is open', async () => {
    const [, [taken]] = await Promise.all([ids(1), ids(2)]);
    const open = await openClient(cluster.node(1).uri);
    await open.query('BEGIN; INSERT INTO t DEFAULT VALUES');
    await nodes[0].query(`SELECT count(nextval('t_id_seq')) FROM generate_series(1, 25000)`);
    await expect.poll(async () => (await ids(1))[0]).toBeGreaterThan(taken);
    await open.query('COMMIT');
    await open.end();
    expect(await value(3, 'SELECT count(*) FROM t WHERE id = 2')).toBe(1);
  });
});
