import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { waitFor } from '../../../support/wait-for.ts';
import { queryOnce } from '../../../support/query-once.ts';
import { duringUpgrade } from '../../../support/held-version.ts';
import { openClient } from '../../../support/clients.ts';
import { FEW_CLIENTS, startCluster, WITH_WORKERS, type TestCluster } from '../../../support/cluster.ts';

const NODES = [1, 2, 3];
const INSERT = 'INSERT INTO t (v) VALUES (0) RETURNING id';
const PATIENT = { timeout: 60_000 };

describe('the order of sequence values in blocks', () => {
  let cluster: TestCluster;
  let nodes: pg.Client[];

  async function connect(node: number): Promise<pg.Client> {
    return await openClient(cluster.node(node).uri);
  }

  beforeAll(async () => {
    cluster = await (await startCluster({ ...WITH_WORKERS, ...FEW_CLIENTS, ...(await duringUpgrade()) })).ready();
  });
  afterAll(() => cluster.stop());
  beforeEach(async () => {
    nodes = await Promise.all(NODES.map(connect));
    await nodes[0].query('DROP SCHEMA public CASCADE; CREATE SCHEMA public');
    await nodes[0].query('CREATE TABLE t (id bigserial PRIMARY KEY, v int)');
  });

  async function take(client: pg.Client, sql = INSERT, values?: unknown[]): Promise<number> {
    const results = [await client.query<Record<string, string>>(sql, values)].flat();
    return Number(Object.values(results.flatMap(({ rows }) => rows)[0])[0]);
  }

  async function inBlock(client: pg.Client, begin: string, sql = INSERT, values?: unknown[]): Promise<number> {
    await client.query(begin);
    const value = await take(client, sql, values);
    await client.query('COMMIT');
    return value;
  }

  /** Takes one value on each node, and then another on the first node. */
  async function inTurn(one: (client: pg.Client) => Promise<number> = take): Promise<number[]> {
    const values = [];
    for (const client of [...nodes, nodes[0]]) values.push(await one(client));
    expect(new Set(values).size).toBe(values.length);
    return values;
  }

  /** Takes enough values for a node to leave its block when another one overtakes it. */
  const THIRD_OF_BLOCK = `SELECT max(nextval('t_id_seq')) FROM generate_series(1, 11000)`;

  const position = async (node: number, sequence = 't_id_seq'): Promise<number> =>
    (await queryOnce<{ n: number }>(cluster.node(node).postgresUri, `SELECT last_value::int AS n FROM ${sequence}`))[0]
      .n;

  const WITH_VALUE = 'INSERT INTO t (v) VALUES ($1) RETURNING id';
  const SNAPSHOT = 'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t';

  it.each<[string, (client: pg.Client) => Promise<number>]>([
    ['single statements', take],
    ['the extended protocol', (client) => take(client, WITH_VALUE, [0])],
    ['transaction blocks', (client) => inBlock(client, 'BEGIN')],
    ['blocks in the extended protocol', (client) => inBlock(client, 'BEGIN', WITH_VALUE, [0])],
    ['blocks in one Query', (client) => take(client, `BEGIN; ${INSERT}; COMMIT`)],
    ['blocks with an earlier snapshot', (client) => inBlock(client, SNAPSHOT)],
    [
      'EXECUTE',
      async (client) => client.query(`DEALLOCATE ALL; PREPARE p AS ${INSERT}`).then(() => take(client, 'EXECUTE p')),
    ],
    ['a name in a parameter', (client) => take(client, 'SELECT nextval($1)', ['t_id_seq'])],
    ['dynamic SQL', (client) => take(client, `DO $$BEGIN EXECUTE '${INSERT}'; END$$; SELECT lastval()`)],
    ['nextval()', (client) => take(client, `SELECT nextval('public."t_id_seq"')`)],
  ])('counts without a gap on all nodes, with %s', async (_way, one) => {
    expect(await inTurn(one)).toEqual([1, 2, 3, 4]);
  });

  it('holds for the identity of a partitioned table, and for a sequence that counts down in steps', async () => {
    await nodes[1].query(`CREATE TABLE "P" (id int GENERATED ALWAYS AS IDENTITY) PARTITION BY RANGE (id);
      CREATE TABLE first PARTITION OF "P" FOR VALUES FROM (1) TO (1000); CREATE SEQUENCE s INCREMENT -5`);
    expect(await inTurn((client) => take(client, 'INSERT INTO "P" DEFAULT VALUES RETURNING id'))).toEqual([1, 2, 3, 4]);
    expect(await inTurn((client) => take(client, `SELECT nextval('s')`))).toEqual([-1, -6, -11, -16]);
  });

  it('continues after setval(), a restart, a new type and a rollback', async () => {
    await take(nodes[1]);
    await nodes[2].query(`SELECT setval('t_id_seq', 100)`);
    expect(await inTurn()).toEqual([101, 102, 103, 104]);
    await nodes[1].query('TRUNCATE t RESTART IDENTITY');
    await nodes[2].query(`BEGIN; ${INSERT}; ROLLBACK`);
    await nodes[1].query('ALTER SEQUENCE t_id_seq AS integer');
    expect(await inTurn()).toEqual([2, 3, 4, 5]);
  });

  it.each([
    ['REPEATABLE READ', 1_000_000],
    ['REPEATABLE READ', 100],
    ['SERIALIZABLE', 1_000_000],
  ])('continues after a setval() whose %s snapshot is older than the block: %i', async (level, value) => {
    await nodes[0].query(`SELECT setval('t_id_seq', 500)`);
    await nodes[1].query(`BEGIN ISOLATION LEVEL ${level}; TABLE t`);
    expect(await take(nodes[1])).toBe(501);
    await nodes[1].query(`SELECT setval('t_id_seq', ${value}); COMMIT`);
    expect(await inTurn()).toEqual([1, 2, 3, 4].map((step) => value + step));
  });

  it('leaves a sequence with a cache in its blocks, like a session without the lease', async () => {
    await nodes[0].query('CREATE SEQUENCE s CACHE 2');
    expect(await take(nodes[1], `SELECT nextval('s')`)).toBe(32_769);
    await nodes[2].query('SET multimaster.write_lease = off');
    expect(await take(nodes[2])).toBe(65_537);
  });

  it('continues on every node after a value that a trigger has taken elsewhere', async () => {
    await nodes[0].query(`CREATE TABLE u (v int);
      CREATE FUNCTION log() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN INSERT INTO t (v) VALUES (0); RETURN NULL; END$$;
      CREATE TRIGGER log AFTER INSERT ON u EXECUTE FUNCTION log()`);
    await take(nodes[0]);
    await nodes[2].query('SET multimaster.write_lease = off; INSERT INTO u VALUES (0); RESET multimaster.write_lease');
    const metrics = await (await fetch(cluster.node(3).metrics)).text();
    expect(metrics).toMatch(/sequence_unordered_total\{reason="unforeseen"\} [1-9]/);
    const highest = await take(nodes[0], 'SELECT max(id) FROM t');
    expect(await inTurn()).toEqual([1, 2, 3, 4].map((step) => highest + step));
  });

  it.each(['READ COMMITTED', 'REPEATABLE READ'])(
    'keeps counting while %s transactions stay open everywhere',
    async (level) => {
      for (const client of nodes) await client.query(`BEGIN ISOLATION LEVEL ${level}`);
      expect([...(await inTurn()), ...(await inTurn())]).toEqual([1, 2, 3, 4, 5, 6, 7, 8]);
      for (const client of nodes) await client.query('COMMIT');
      expect(await inTurn()).toEqual([9, 10, 11, 12]);
    },
  );

  it('gives a deferred trigger the value that is next at COMMIT', async () => {
    await nodes[0].query(`CREATE TABLE u (v int);
      CREATE FUNCTION log() RETURNS trigger LANGUAGE plpgsql
        AS $$BEGIN INSERT INTO t (v) VALUES (1); RETURN NULL; END$$;
      CREATE CONSTRAINT TRIGGER log AFTER INSERT ON u INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION log()`);
    await nodes[1].query('BEGIN; INSERT INTO u VALUES (0)');
    expect(await take(nodes[2])).toBe(1);
    await nodes[1].query('COMMIT');
    expect(await take(nodes[0], 'SELECT id FROM t WHERE v = 1')).toBe(2);
  });

  it('follows the search path among many schemas', async () => {
    await nodes[0].query(
      [1, 2, 3, 4].map((n) => `CREATE SCHEMA tenant${n} CREATE TABLE own (id serial, v int)`).join(';'),
    );
    for (const client of nodes) await client.query('SET search_path = tenant3');
    const sql = 'INSERT INTO own (v) VALUES (0) RETURNING id';
    expect(await inTurn((client) => take(client, sql))).toEqual([1, 2, 3, 4]);
    expect(await inTurn((client) => take(client, sql.replace('0', '$1'), [0]))).toEqual([5, 6, 7, 8]);
    expect(await inTurn((client) => inBlock(client, 'BEGIN', sql))).toEqual([9, 10, 11, 12]);
  });

  it('neither waits for an open transaction that has taken values, nor fails it', async () => {
    const open = await connect(1);
    await open.query('BEGIN ISOLATION LEVEL REPEATABLE READ');
    const first = await take(open);
    await take(nodes[0], THIRD_OF_BLOCK);
    await nodes[1].query('SET multimaster.write_lease = off');
    await open.query('SET LOCAL multimaster.write_lease = off');
    const other = await take(nodes[1]);
    await expect.poll(() => position(1), PATIENT).toBeGreaterThan(other);
    const second = await take(open);
    await open.query('COMMIT');
    expect([first, other, second > other]).toEqual([1, 32_769, true]);
    expect(await take(nodes[2], 'SELECT count(*) FROM t')).toBe(3);
  });

  it('moves an overtaken node ahead only after it has used a part of its block', async () => {
    await nodes[0].query('CREATE SEQUENCE s');
    for (const client of nodes) await client.query('SET multimaster.write_lease = off');
    await take(nodes[0], THIRD_OF_BLOCK);
    for (const client of nodes) await take(client, `SELECT nextval('s')`);
    // Once node 1 has moved t_id_seq ahead, the same background pass would also have moved sequence s.
    const other = await take(nodes[1]);
    await expect.poll(() => position(1), PATIENT).toBeGreaterThan(other);
    expect(await position(1, 's')).toBe(1);
  });

  it('moves an idle node ahead when it is far behind', async () => {
    await nodes[0].query('CREATE SEQUENCE s INCREMENT 50');
    await nodes[2].query('SET multimaster.write_lease = off');
    const highest = await take(nodes[2], `SELECT max(nextval('s')) FROM generate_series(1, 200000)`);
    await expect.poll(() => position(1, 's'), PATIENT).toBeGreaterThan(highest);
  });

  it('fails no open transaction if a renewal conflicts with a handover', async () => {
    const [open, observer, overtaker] = [await connect(1), await connect(1), await connect(2)];
    for (const client of [open, nodes[0], overtaker]) await client.query('SET multimaster.write_lease = off');
    const intoLastQuarter = `INSERT INTO t SELECT max(nextval('t_id_seq')) FROM generate_series(1, 25000)`;
    const waiters = `SELECT count(*) FROM pg_locks WHERE relation = 't_id_seq'::regclass AND NOT granted`;
    // A round has no renewal if node 1 moves ahead in the background first.
    for (let renewals = 0; renewals < 3;) {
      await observer.query('TRUNCATE t RESTART IDENTITY');
      for (const client of [nodes[0], overtaker, nodes[2]]) await take(client);
      await open.query(`BEGIN; ${INSERT}`);
      const state = { isOver: false };
      const renewed = nodes[0].query(intoLastQuarter).finally(() => (state.isOver = true));
      const hasBegun = async () => state.isOver || (await take(observer, waiters)) > 0;
      await waitFor('the renewal waits for the open transaction', hasBegun, { everyMs: 1 });
      if (!state.isOver) renewals += 1;
      await Promise.all([take(nodes[1]), renewed]);
      await open.query('COMMIT');
      expect(await take(nodes[0], 'SELECT count(*) FROM t')).toBe(6);
    }
  });

  it('repeats no value and fails no transaction while all nodes keep overtaking each other', async () => {
    await nodes[0].query('ALTER TABLE t DROP CONSTRAINT t_pkey');
    // Each statement takes 300 values, because a node moves ahead only after it has used a part of its block.
    const sql = `INSERT INTO t (v) SELECT count(nextval('t_id_seq')) FROM generate_series(1, 300) RETURNING id`;
    const ways = [
      (client: pg.Client) => take(client, sql),
      (client: pg.Client) => inBlock(client, 'BEGIN', sql),
      (client: pg.Client) => inBlock(client, SNAPSHOT, sql),
    ];
    const blocks = NODES.map(() => new Set<number>());
    const state = { isOver: false, values: [] as number[] };
    const writers = NODES.flatMap((node) =>
      ways.map(async (way) => {
        for (const client = await connect(node); !state.isOver;) {
          const value = await way(client);
          state.values.push(value);
          blocks[node - 1].add(Math.floor((value - 1) / 32_768));
        }
      }),
    );
    const moved = waitFor('each node has had six blocks', () => state.isOver || blocks.every(({ size }) => size >= 6));
    await Promise.race([moved, ...writers]).finally(() => (state.isOver = true));
    await Promise.all(writers);
    expect(new Set(state.values).size).toBe(state.values.length);
  });
});
