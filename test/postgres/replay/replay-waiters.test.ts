import type pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { IDENTITY_VALUES, ROLE_CHANGED } from '../../../src/catalog/sql/constants.ts';
import { DDL_PREFIX } from '../../../src/postgres/message-prefixes.ts';
import type { Gid } from '../../../src/runtime/ids.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { ReplicationPair } from '../replication/replication-pair.ts';

const IDENTITY = 'int GENERATED ALWAYS AS IDENTITY';
const FORCED = 'ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY';
const ON_UPDATE = 'CREATE TRIGGER keep BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION keep()';
const keyless = (...tables: string[]): string => tables.map((t) => `ALTER TABLE ${t} REPLICA IDENTITY FULL`).join(';');

const TABLE_LOCKS = `SELECT DISTINCT c.relname FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
  WHERE l.pid IS NULL AND c.relnamespace = 'public'::regnamespace AND c.relkind IN ('r', 'p') ORDER BY 1`;

/** The origin is a plain server, so a concurrent session's result there is the expected result on the target. */
describe.each(BOTH_VERSIONS)('a replay, as other sessions see it, on $name', ({ postgresBin: bin }) => {
  let pair: ReplicationPair;
  /** One session on the origin and one on the target. */
  let others: pg.Client[];

  beforeAll(async () => {
    await loadParser();
    pair = await ReplicationPair.start({ originBin: bin, targetBin: bin });
    others = await Promise.all([pair.origin.connect(), pair.target.connect()]);
    await pair.both('CREATE ROLE app; CREATE ROLE stranger');
  });
  afterEach(() => pair.clear());
  afterAll(async () => {
    await Promise.all(others.map((client) => client.end()));
    await pair.stop();
  });

  /** Recreates schema public with these objects. A table with a column of type `amount` is replayed as its owner. */
  const create = (sql: string): Promise<void> =>
    pair.both(`DROP SCHEMA public CASCADE; CREATE SCHEMA public AUTHORIZATION app;
      GRANT USAGE ON SCHEMA public TO PUBLIC; CREATE DOMAIN trusted AS int; SET ROLE app;
      CREATE DOMAIN amount AS int CHECK (VALUE >= 0);
      CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END'; ${sql}; RESET ROLE`);

  async function prepared(sql: string): Promise<Gid> {
    const { gid, result } = await pair.replay(sql);
    if (result.type !== 'prepared') throw result.error;
    return gid;
  }

  async function expectSame(): Promise<void> {
    const [origin, target] = await pair.tables('(SELECT tableoid::regclass, * FROM t)');
    expect(target).toEqual(origin);
  }

  /** Returns the row count or SQLSTATE of a statement that waits for the transaction, on each server. */
  async function waiterOf(sql: string, waiter = 'UPDATE t SET n = n + 1 WHERE id = 1'): Promise<unknown[]> {
    const gid = await prepared(sql);
    const outcomes = others.map((client) =>
      client
        .query(`BEGIN`)
        .then(async () => (await client.query(waiter)).rowCount)
        .catch((error: unknown) => (error as pg.DatabaseError).code)
        .finally(() => client.query('ROLLBACK')),
    );
    for (const client of [pair.a, pair.b])
      await expect.poll(async () => (await client.query('SELECT FROM pg_locks WHERE NOT granted')).rowCount).toBe(1);
    await pair.commit(gid);
    await expectSame();
    return await Promise.all(outcomes);
  }

  /** Expects the same locked tables on both servers, and returns the rows that the query finds free on both. */
  async function freeDuring(sql: string, query: string): Promise<number[]> {
    const gid = await prepared(sql);
    const [origin, target] = await Promise.all(
      others.map(async (client) => ({
        tables: (await client.query<{ relname: string }>(TABLE_LOCKS)).rows,
        free: (await client.query<{ id: number }>(`${query} SKIP LOCKED`)).rows.map(({ id }) => id),
      })),
    );
    expect(target).toEqual(origin);
    await pair.commit(gid);
    await expectSame();
    return target.free;
  }

  describe('of a regenerated identity column', () => {
    const RENEW = 'UPDATE t SET version = DEFAULT WHERE id = 1';
    const ROWS = 'INSERT INTO t (id, n) VALUES (1, 0), (2, 0)';
    const TABLE = `CREATE TABLE t (id int PRIMARY KEY, version ${IDENTITY}, n int)`;

    it.each([
      ['outside the key', `${TABLE}; ${ROWS}`],
      ['in the key', `CREATE TABLE t (id int, version ${IDENTITY} PRIMARY KEY, n int); ${ROWS}`],
      ['without a key', `CREATE TABLE t (id int, version ${IDENTITY}, n int); ${ROWS}; ${keyless('t')}`],
      ['of a generated column', `${TABLE}; ALTER TABLE t ADD g int GENERATED ALWAYS AS (-version) STORED; ${ROWS}`],
      ['under row security', `${TABLE}; ALTER TABLE t ALTER n TYPE amount; ${ROWS}; ${FORCED}`],
      ['in a partition', `${TABLE} PARTITION BY LIST (id); CREATE TABLE a PARTITION OF t DEFAULT; ${ROWS}`],
    ])('%s lets a waiter update the row', async (_, schema) => {
      await create(schema);
      expect(await waiterOf(`${RENEW}; UPDATE t SET n = 5 WHERE id = 2`)).toEqual([1, 1]);
      expect((await pair.b.query(`SELECT FROM pg_trigger WHERE tgname ~ 'identity'`)).rowCount).toBe(0);
    });

    it('lets a waiter delete a row that has no other column', async () => {
      await create(`CREATE TABLE t (id ${IDENTITY} PRIMARY KEY); INSERT INTO t DEFAULT VALUES`);
      await pair.a.query(`SELECT setval('t_id_seq', 40)`);
      expect(await waiterOf('UPDATE t SET id = DEFAULT', 'DELETE FROM t')).toEqual([1, 1]);
    });

    it('leaves the key free, and other rows to other replays', async () => {
      await create(`${TABLE}; ${ROWS}`);
      expect(await freeDuring(RENEW, 'SELECT id FROM t ORDER BY id FOR KEY SHARE')).toEqual([1, 2]);
      for (const gid of [await prepared(RENEW), await prepared('UPDATE t SET version = DEFAULT WHERE id = 2')])
        await pair.commit(gid);
      await pair.run(RENEW, 'TRUNCATE t', ROWS, RENEW);
      await expectSame();
    });

    it.each(['int', 'amount'])('frees the old key for a later row, with a column of type %s', async (type) => {
      await create(`${TABLE}; ALTER TABLE t ALTER n TYPE ${type}; ${ROWS}`);
      await pair.run('UPDATE t SET id = 3, version = DEFAULT WHERE id = 1', 'INSERT INTO t (id) VALUES (1)');
      await expectSame();
    });

    it('does not use the definition of a table whose creation was rolled back', async () => {
      await create(`${TABLE}; ${ROWS}`);
      const announce = `SELECT pg_logical_emit_message(true, '${DDL_PREFIX}', 'DROP TABLE t;;${TABLE}')`;
      await pair.rollback(await prepared(`${announce}; DROP TABLE t; ${TABLE}; ${ROWS}`));
      expect(await waiterOf(RENEW)).toEqual([1, 1]);
    });

    it('also works on a node that catches up', async () => {
      await create(`${TABLE}; ${ROWS}`);
      const gid = await pair.prepare([RENEW]);
      await pair.session.apply(gid, { ...(await pair.decoded(gid)), isDecided: true });
      await pair.commit(gid);
      await expectSame();
    });

    it('starts again if VACUUM has disabled its trigger', async () => {
      await create(`${TABLE}; ${ROWS}`);
      await pair.run(RENEW);
      await others[1].query(`BEGIN; SELECT multimaster.open_identity('t')`);
      await pair.b.query('VACUUM t');
      const closing = others[1].query(`SELECT multimaster.close_identity()`);
      await expect(closing.finally(() => others[1].query('ROLLBACK'))).rejects.toMatchObject({ code: ROLE_CHANGED });
    });

    it('does not let another role set a column through its trigger', async () => {
      await create(`${TABLE}; ${ROWS}; GRANT UPDATE (n) ON t TO stranger`);
      const update = others[1].query(`SELECT multimaster.open_identity('t'); SET LOCAL ROLE stranger;
        SET LOCAL ${IDENTITY_VALUES} = '{"version": 9}'; UPDATE t SET n = 1`);
      await expect(update).rejects.toMatchObject({ code: '42501', routine: 'exec_stmt_raise' });
    });
  });

  describe('of a move to another partition', () => {
    const MOVE = 'UPDATE t SET k = 2 WHERE id = 1 AND k = 1';
    const partitioned = (columns: string): string => `CREATE TABLE t (${columns}) PARTITION BY LIST (k);
      CREATE TABLE a PARTITION OF t FOR VALUES IN (1); CREATE TABLE b PARTITION OF t FOR VALUES IN (2);
      CREATE TABLE c PARTITION OF t FOR VALUES IN (3);
      INSERT INTO t (id, k, n) OVERRIDING SYSTEM VALUE SELECT generate_series(1, 200), 1, 0`;
    const KEYED = partitioned('id int, k int, n int, PRIMARY KEY (id, k)');
    const KEYLESS = `${partitioned('id int, k int, n int')}; ${keyless('a', 'b', 'c')}`;

    it.each([
      ['with a key', KEYED],
      ['without a key', KEYLESS],
      ['under row security', `${KEYLESS}; ${FORCED}`],
      [
        'with foreign keys in both directions',
        `${KEYED}; CREATE TABLE kind (k int PRIMARY KEY); INSERT INTO kind VALUES (1), (2);
         ALTER TABLE t ADD FOREIGN KEY (k) REFERENCES kind;
         CREATE TABLE child (id int PRIMARY KEY, k int, FOREIGN KEY (id, k) REFERENCES t ON UPDATE CASCADE);
         INSERT INTO child VALUES (1, 1)`,
      ],
      ['of a superuser', `RESET ROLE; ${KEYED}`],
      ['that a superuser has added', `${KEYED}; RESET ROLE; ALTER TABLE b OWNER TO postgres`],
      ['with an identity as its key', partitioned(`id ${IDENTITY}, k int, n amount, PRIMARY KEY (id, k)`)],
      ['with a generated column', `${KEYED}; ALTER TABLE t ADD g int GENERATED ALWAYS AS (-k) STORED`],
      [
        'with a key of each partition',
        `${partitioned('id int, k int, n int')}; INSERT INTO t VALUES (1, 3, 0);
         ${['a', 'b', 'c'].map((name) => `ALTER TABLE ${name} ADD PRIMARY KEY (id)`).join(';')}`,
      ],
      [
        'of a lower level and another order of columns',
        `${KEYED}; DROP TABLE b; CREATE TABLE b (n int, k int NOT NULL, id int NOT NULL) PARTITION BY RANGE (id);
         CREATE TABLE leaf PARTITION OF b DEFAULT; ALTER TABLE t ATTACH PARTITION b FOR VALUES IN (2)`,
      ],
      [
        'whose trigger writes in between',
        `${KEYED}; CREATE TABLE audit (id int); CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
           AS 'BEGIN INSERT INTO audit VALUES (new.id); RETURN new; END';
         CREATE TRIGGER audit BEFORE INSERT ON b FOR EACH ROW EXECUTE FUNCTION audit()`,
      ],
    ])('%s fails a waiter', async (_, schema) => {
      await create(schema);
      expect(await waiterOf(MOVE)).toEqual(['40001', '40001']);
    });

    it('fails a waiter if many rows move and get new identities', async () => {
      await create(partitioned(`id int, k int, n int, version ${IDENTITY}, PRIMARY KEY (id, k)`));
      const move = 'INSERT INTO t SELECT generate_series(301, 400), 2; UPDATE t SET k = k + 1, version = DEFAULT';
      expect(await waiterOf(move)).toEqual(['40001', '40001']);
    });

    it.each([
      ["another role's partition", `${KEYED}; RESET ROLE; ALTER TABLE b OWNER TO stranger`],
      ['many rows without a key', KEYLESS],
    ])('lets a waiter find the moved row, for %s', async (_, schema) => {
      await create(schema);
      expect(await waiterOf('UPDATE t SET k = 2', 'UPDATE t SET n = 1 WHERE id = 200')).toEqual(['40001', 1]);
    });

    const withTrigger = (body: string): string => `${KEYED}; INSERT INTO t VALUES (300, 3, 0);
      CREATE FUNCTION work() RETURNS boolean LANGUAGE plpgsql AS $$BEGIN ${body}; RETURN true; END$$;
      CREATE FUNCTION arrive() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM work(); RETURN new; END';
      CREATE TRIGGER arrive BEFORE INSERT ON b FOR EACH ROW EXECUTE FUNCTION arrive()`;

    it.each([
      'UPDATE t SET n = 9 WHERE id = 300',
      'DELETE FROM t WHERE id = 2',
      'INSERT INTO t VALUES (400, 1, 0)',
      `EXECUTE 'UPD' || 'ATE c SET n = 9'`,
      `PERFORM pg_logical_emit_message(true, 'app', 'x')`,
    ])('lets a waiter find the moved row, if a trigger in between runs %s', async (body) => {
      await create(withTrigger(body));
      expect(await waiterOf(MOVE)).toEqual(['40001', 1]);
    });

    it('lets a waiter find the moved row, if a trigger in between follows many inserts', async () => {
      await create(withTrigger('UPDATE c SET n = 9 WHERE NOT EXISTS (SELECT FROM a WHERE id = 1)'));
      expect(await waiterOf(`INSERT INTO t SELECT generate_series(501, 2500), 2; ${MOVE}`)).toEqual(['40001', 1]);
    });

    it('lets a waiter find the moved row, if a CHECK constraint writes in between', async () => {
      await create(`${withTrigger('UPDATE c SET n = 9')}; DROP TRIGGER arrive ON b; ALTER TABLE b ADD CHECK (work())`);
      expect(await waiterOf(MOVE)).toEqual(['40001', 1]);
    });

    it('locks no partition for a trigger that writes nothing', async () => {
      await create(withTrigger(`\n  -- update the time\n PERFORM now(); RAISE DEBUG 'insert into b'`));
      const sql = 'DELETE FROM t WHERE id < 3 AND k = 1; INSERT INTO t VALUES (1, 2, 0)';
      expect(await freeDuring(sql, 'SELECT id FROM a ORDER BY id FOR UPDATE')).toHaveLength(198);
    });

    it.each([KEYED, KEYLESS])('locks no other row or partition (%#)', async (schema) => {
      await create(schema);
      expect(await freeDuring(MOVE, 'SELECT id FROM a ORDER BY id FOR UPDATE')).toHaveLength(199);
    });

    it('is not assumed for a row that returns to its partition, or is only deleted', async () => {
      await create(KEYED);
      expect(await waiterOf('DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 1, 7)')).toEqual([0, 0]);
      expect(await waiterOf('DELETE FROM t WHERE id = 1')).toEqual([0, 0]);
    });
  });

  describe.each([
    ['a plain table', 'p int REFERENCES parent, n int', ''],
    ["a table with its owner's code", 'p amount REFERENCES parent, n int', ''],
    ['a table under row security', 'p int REFERENCES parent, n amount', FORCED],
    ["a superuser's domain", 'p trusted REFERENCES parent, n int', ''],
    ['a generated key', 'p int, n int, g int GENERATED ALWAYS AS (abs(p)) STORED REFERENCES parent', ''],
    ["an owner's generated key", 'p int, n amount, g int GENERATED ALWAYS AS (abs(p)) STORED REFERENCES parent', ''],
  ])('of referencing rows, with %s,', (_, columns, more) => {
    it.each([2, 400])('locks the parents of changed keys only, among %i rows', async (rows) => {
      await create(`CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1), (2), (3);
        CREATE TABLE t (id int PRIMARY KEY, ${columns}, filler text DEFAULT repeat('x', 1000));
        INSERT INTO t SELECT g, 1 + g % 2, 0 FROM generate_series(1, ${rows}) g; ${more}`);
      const parents = 'SELECT id FROM parent ORDER BY id FOR UPDATE';
      expect(await freeDuring('UPDATE t SET n = 1', parents)).toEqual([1, 2, 3]);
      expect(await freeDuring('UPDATE t SET p = CASE id WHEN 2 THEN 3 ELSE p END', parents)).toEqual([1, 2]);
    });
  });

  describe.each([
    ['with a key', ''],
    ['without a key', keyless('t')],
    ["with its owner's code", `ALTER TABLE t ALTER code TYPE amount; ${FORCED}`],
  ])('of a table %s and a BEFORE UPDATE trigger', (_, more) => {
    it.each([2, 200])('locks only changed keys, among %i rows', async (rows) => {
      await create(`CREATE TABLE t (id int PRIMARY KEY, code int UNIQUE, n int);
        INSERT INTO t SELECT g, g, 0 FROM generate_series(1, ${rows}) g; ${more}; ${ON_UPDATE}`);
      const update = 'UPDATE t SET n = 1 WHERE id > 1; UPDATE t SET code = 0 WHERE id = 1';
      expect(await freeDuring(update, 'SELECT id FROM t ORDER BY id FOR KEY SHARE')).toHaveLength(rows - 1);
    });
  });
});
