import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { openClient } from '../../support/clients.ts';
import { FEW_CLIENTS, startCluster, WITH_WORKERS, type TestCluster } from '../../support/cluster.ts';
import { endOf } from '../../support/lease-cases.ts';
import { sessionOn } from '../../support/other-sessions.ts';
import { BOTH_VERSIONS, testedBin } from '../../support/postgres.ts';
import { queryOnce } from '../../support/query-once.ts';
import { waitFor } from '../../support/wait-for.ts';

const NODES = [1, 2, 3];
const INSERT = 'INSERT INTO t (v) VALUES (0) RETURNING id';
const WITH_VALUE = 'INSERT INTO t (v) VALUES ($1) RETURNING id';
const SNAPSHOT = 'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t';
const NEXT = `SELECT nextval('s')`;
const PATIENT = { timeout: 60_000 };
/** A statement that takes a value only after another session has released an advisory lock of its server. */
const DELAYED = 'INSERT INTO t (v) SELECT 1 FROM pg_advisory_xact_lock_shared(7), generate_series(1, COUNT)';

const routine = (head: string, body: string): string => `CREATE ${head} LANGUAGE plpgsql AS $$BEGIN ${body}; END$$`;
const run = promisify(execFile);

describe.each(BOTH_VERSIONS.map((version, at) => ({ ...version, options: at === 0 ? WITH_WORKERS : {} })))(
  'turns at sequences on $name',
  ({ postgresBin, options }) => {
    let cluster: TestCluster;
    let nodes: pg.Client[];
    const connect = (node: number): Promise<pg.Client> => openClient(cluster.node(node).uri);

    beforeAll(async () => {
      cluster = await (await startCluster({ ...options, ...FEW_CLIENTS, postgresBin, asSuperuser: true })).ready();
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
    async function inTurn(one: string | ((client: pg.Client) => Promise<number>) = INSERT): Promise<number[]> {
      const values = [];
      for (const client of [...nodes, nodes[0]])
        values.push(await (typeof one === 'string' ? take(client, one) : one(client)));
      return values;
    }

    /** Starts DELAYED on node 1, and resolves when it waits. `proceed` lets it continue. */
    async function delayed(count: number): Promise<{ proceed: () => Promise<string> }> {
      const [direct, client] = [await openClient(cluster.node(1).postgresUri), await connect(1)];
      await direct.query('SELECT pg_advisory_lock(7)');
      await client.query('BEGIN');
      const end = endOf(client.query(DELAYED.replace('COUNT', String(count))).then(() => client.query('COMMIT')));
      const waiters = `SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted`;
      await waitFor('the statement waits', async () => (await direct.query(waiters)).rowCount === 1);
      return { proceed: () => direct.end().then(() => end) };
    }

    it.each<[string, string | ((client: pg.Client) => Promise<number>)]>([
      ['single statements', INSERT],
      ['the extended protocol', (client) => take(client, WITH_VALUE, [0])],
      ['transaction blocks', (client) => inBlock(client, 'BEGIN')],
      ['blocks in the extended protocol', (client) => inBlock(client, 'BEGIN', WITH_VALUE, [0])],
      ['blocks in one Query', `BEGIN; ${INSERT}; COMMIT`],
      ['blocks with an earlier snapshot', (client) => inBlock(client, SNAPSHOT)],
      ['SERIALIZABLE', (client) => inBlock(client, 'BEGIN ISOLATION LEVEL SERIALIZABLE')],
      [
        'EXECUTE',
        (client) => client.query(`DEALLOCATE ALL; PREPARE p AS ${INSERT}`).then(() => take(client, 'EXECUTE p')),
      ],
      ['a name in a parameter', (client) => take(client, 'SELECT nextval($1)', ['t_id_seq'])],
      ['a computed name', (client) => inBlock(client, 'BEGIN', `SELECT nextval(reverse('qes_di_t'))`)],
      [
        'dynamic SQL',
        (client) =>
          inBlock(
            client,
            'BEGIN',
            `DO $$BEGIN EXECUTE reverse('SEULAV TLUAFED t OTNI TRESNI'); END$$; SELECT lastval()`,
          ),
      ],
      ['no write lease', (client) => inBlock(client, 'BEGIN; SET LOCAL multimaster.write_lease = off')],
      ['a rollback', `BEGIN; ${INSERT}; ROLLBACK`],
      [
        'a failed statement',
        (client) => endOf(client.query(`SELECT nextval('t_id_seq') / 0`)).then(() => take(client, 'SELECT lastval()')),
      ],
      [
        'a temporary table',
        (client) =>
          inBlock(
            client,
            'BEGIN; CREATE TEMP TABLE IF NOT EXISTS u (LIKE t INCLUDING DEFAULTS)',
            INSERT.replace(' t ', ' u '),
          ),
      ],
      ['a schema statement', `DROP TABLE IF EXISTS u; CREATE TABLE u AS SELECT nextval('t_id_seq'); TABLE u`],
      [
        'a client-prepared transaction',
        (client) =>
          take(client, `BEGIN; ${INSERT}; PREPARE TRANSACTION 'p'`).finally(() => client.query(`COMMIT PREPARED 'p'`)),
      ],
    ])('count without a gap with %s', async (_way, one) => {
      expect(await inTurn(one)).toEqual([1, 2, 3, 4]);
    });

    it('count at any rate, and fail no transaction', async () => {
      let highest = 0;
      const lower: number[] = [];
      const ways = [INSERT, `BEGIN; ${INSERT}; COMMIT`, `${SNAPSHOT} LIMIT 0; ${INSERT}; COMMIT`];
      const write = async (node: number, sql: string): Promise<void> => {
        for (let [client, i] = [await connect(node), 0]; i < 60; i++) {
          const [before, id] = [highest, await take(client, sql)];
          if (id <= before) lower.push(id);
          highest = Math.max(highest, id);
        }
      };
      await Promise.all(NODES.flatMap((node) => ways.map((sql) => write(node, sql))));
      expect([lower, await take(nodes[0], 'SELECT count(*) FROM t')]).toEqual([[], 540]);
    });

    it.each([
      ['INCREMENT -5', [-1, -6, -11, -16]],
      ['MAXVALUE 3 CYCLE', [1, 2, 3, 1]],
      ['CACHE 5', [1, 6, 11, 2]],
      ['INCREMENT 1000000 MINVALUE -1500000', [-1_500_000, -500_000, 500_000, 1_500_000]],
    ])('follow the definition %s', async (definition, expected) => {
      await nodes[1].query(`CREATE SEQUENCE s ${definition}`);
      expect(await inTurn(NEXT)).toEqual(expected);
    });

    it.each([
      [1n, 2n ** 63n - 4n],
      [-1n, 3n - 2n ** 63n],
    ])('reach the end of bigint with increment %s', async (step, start) => {
      await nodes[0].query(`CREATE SEQUENCE s INCREMENT ${step} START ${start}`);
      for (const [at, client] of [...nodes, nodes[0]].entries())
        expect((await client.query(NEXT)).rows).toEqual([{ nextval: String(start + BigInt(at) * step) }]);
      for (const client of nodes) expect(await endOf(client.query(NEXT))).toBe('2200H');
    });

    it.each([
      [`SELECT setval('t_id_seq', 1000000)`, 1_000_001],
      [`SELECT setval('t_id_seq', 100, false)`, 100],
      [`BEGIN; SELECT setval('t_id_seq', 50); ROLLBACK`, 51],
      [`${SNAPSHOT}; SELECT setval('t_id_seq', 20); COMMIT`, 21],
      ['TRUNCATE t RESTART IDENTITY', 1],
      ['ALTER SEQUENCE t_id_seq RESTART 900', 900],
      ['BEGIN; ALTER SEQUENCE t_id_seq RESTART 900; ROLLBACK', 502],
      ['ALTER SEQUENCE t_id_seq AS smallint', 502],
      ['ALTER SEQUENCE t_id_seq MINVALUE 501 START 501 MAXVALUE 505', 502],
      ['DO $$BEGIN ALTER SEQUENCE t_id_seq AS integer; END$$', 502],
      [`BEGIN; ALTER SEQUENCE t_id_seq RENAME TO s; ${INSERT}; COMMIT`, 503],
      [`BEGIN; TRUNCATE t RESTART IDENTITY; ${INSERT}; COMMIT`, 2],
      ['ALTER SCHEMA public RENAME TO other; ALTER SCHEMA other RENAME TO public', 502],
      [`BEGIN; SELECT count(nextval('t_id_seq')) FROM generate_series(1, 50000); ROLLBACK`, 50_502],
    ])('continue after %s', async (sql, next) => {
      await nodes[0].query(`SELECT setval('t_id_seq', 500)`);
      expect(await take(nodes[1])).toBe(501);
      await nodes[2].query(sql);
      expect(await inTurn()).toEqual([0, 1, 2, 3].map((step) => next + step));
    });

    it('keep counting while transactions stay open everywhere, and leave currval() alone', async () => {
      for (const client of nodes) await client.query('BEGIN ISOLATION LEVEL REPEATABLE READ');
      expect([...(await inTurn()), ...(await inTurn())]).toEqual([1, 2, 3, 4, 5, 6, 7, 8]);
      for (const client of nodes) await client.query('COMMIT');
      expect(await inTurn(`SELECT currval('t_id_seq')`)).toEqual([8, 6, 7, 8]);
    });

    it.each([
      ['a deferred trigger', 'BEGIN; INSERT INTO u VALUES (0)', 'COMMIT'],
      ['a cursor', `BEGIN; DECLARE c CURSOR FOR SELECT nextval('t_id_seq')`, 'FETCH c'],
    ])('give %s the value that is next when it runs', async (_what, first, later) => {
      await nodes[0].query(`CREATE TABLE u (v int);
        ${routine('FUNCTION log() RETURNS trigger', `EXECUTE reverse('SEULAV TLUAFED t OTNI TRESNI'); RETURN NULL`)};
        CREATE CONSTRAINT TRIGGER log AFTER INSERT ON u INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION log()`);
      await nodes[1].query(first);
      expect(await take(nodes[2])).toBe(1);
      await nodes[1].query(later);
      await nodes[1].query('COMMIT');
      expect([await take(nodes[1], 'SELECT lastval()'), await take(nodes[0])]).toEqual([2, 3]);
    });

    it('serve a procedure after its commits, beside writers on the other nodes', async () => {
      await nodes[0].query(
        routine('PROCEDURE p()', 'FOR i IN 1..20 LOOP INSERT INTO t (v) VALUES (1); COMMIT; END LOOP'),
      );
      const state = { isOver: false };
      const write = async (client: pg.Client): Promise<void> => {
        while (!state.isOver) await take(client);
      };
      await Promise.all([
        write(nodes[1]),
        write(nodes[2]),
        nodes[0].query('CALL p()').finally(() => (state.isOver = true)),
      ]);
      expect(await take(nodes[1], 'SELECT count(*) FROM t WHERE v = 1')).toBe(20);
    });

    it('leave a statement that waits, and skip no value unless it takes one', async () => {
      const { proceed } = await delayed(0);
      expect(await inTurn()).toEqual([1, 2, 3, 4]);
      expect(await proceed()).toBe('ok');
      expect(await inTurn()).toEqual([5, 6, 7, 8]);
    });

    it('let a late statement take any number of values, and continue above them', async () => {
      const { proceed } = await delayed(20_000);
      expect(await take(nodes[1])).toBe(1);
      const state = { isOver: false };
      const write = async (): Promise<void> => {
        while (!state.isOver) await inBlock(nodes[2], 'BEGIN');
      };
      expect(await Promise.all([proceed().finally(() => (state.isOver = true)), write()])).toEqual(['ok', undefined]);
      const highest = await take(nodes[0], 'SELECT max(id) FROM t');
      expect(await inTurn()).toEqual([1, 2, 3, 4].map((step) => highest + step));
    });

    it('let another node pass a statement that waits', async () => {
      const { proceed } = await delayed(1);
      const many =
        'WITH i AS (INSERT INTO t (v) SELECT 0 FROM generate_series(1, 5000) RETURNING id) SELECT max(id) FROM i';
      expect(await inBlock(nodes[1], 'BEGIN', many)).toBeGreaterThanOrEqual(5000);
      expect(await proceed()).toBe('ok');
      expect(await take(nodes[2], 'SELECT id FROM t WHERE v = 1')).toBeGreaterThan(5000);
    });

    it('load one table with COPY on all nodes at once', async () => {
      const copy = `COPY t (v) FROM PROGRAM 'for i in 1 2 3 4 5; do seq 10000; sleep 0.1; done'`;
      await Promise.all(nodes.map((client) => client.query(`BEGIN; ${copy}; COMMIT`)));
      expect(await take(nodes[0], 'SELECT count(*) FROM t')).toBe(150_000);
    });

    it("wait for another node's ALTER SEQUENCE, as long as lock_timeout allows", async () => {
      await nodes[0].query('CREATE SEQUENCE s');
      await nodes[0].query('BEGIN; ALTER SEQUENCE s RESTART 70');
      await nodes[1].query(`SET multimaster.write_lease = off; SET lock_timeout = '300ms'`);
      expect(await endOf(nodes[1].query(NEXT))).toBe('55P03');
      await nodes[0].query('COMMIT');
      expect(await take(nodes[2], NEXT)).toBe(70);
    });

    it('commit no value that was taken without the turn, and that another node has taken too', async () => {
      await nodes[0].query('CREATE SEQUENCE s');
      await nodes[1].query(`BEGIN; ${NEXT}`);
      expect(await take(nodes[0], NEXT)).toBe(2);
      // The proxy cannot tell which of its server's sessions has taken this value.
      const direct = await take(await openClient(cluster.node(2).postgresUri), NEXT);
      // The value is above 2 if that server has already followed the reservation.
      await nodes[0].query(`${NEXT} FROM generate_series(3, ${direct})`);
      expect(await endOf(nodes[1].query('COMMIT'))).toBe('40001');
    });

    it('give a busy sequence with a cache a lane on each node, in which it needs no turn', async () => {
      await nodes[0].query('CREATE SEQUENCE s CACHE 2');
      const values: number[] = [];
      const many = `SELECT max(nextval('s')) FROM generate_series(1, 1000)`;
      for (const client of [...nodes, ...nodes]) values.push(await take(client, many));
      const received = async (): Promise<string | undefined> =>
        /turns_total\{event="received"\} \d+/.exec(await (await fetch(cluster.node(1).metrics)).text())?.[0];
      const before = await received();
      for (let i = 0; i < 10; i++) values.push(...(await inTurn(NEXT)));
      expect([await received(), new Set(values).size]).toEqual([before, values.length]);
      await nodes[1].query(`SELECT setval('s', 5000000)`);
      expect(await take(await connect(1), NEXT)).toBeGreaterThan(5_000_000);
    });

    it('show their position in views, functions and dumps on every node', async () => {
      await nodes[0].query(`CREATE SEQUENCE s; CREATE VIEW one AS SELECT last_value FROM s;
        CREATE VIEW listed AS SELECT last_value FROM pg_sequences WHERE sequencename = 's';
        CREATE FUNCTION seen() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT last_value FROM s'`);
      for (const sql of ['TABLE one', 'TABLE listed', 'SELECT seen()', 'BEGIN READ ONLY; TABLE listed; COMMIT']) {
        const last = await take(nodes[1], NEXT);
        expect(await inTurn(sql), sql).toEqual([last, last, last, last]);
      }
      const pgDump = join(postgresBin ?? testedBin, 'pg_dump');
      if (!existsSync(pgDump)) return;
      const last = await take(nodes[1], NEXT);
      const { stdout } = await run(pgDump, ['--data-only', '--table=s', cluster.node(3).uri]);
      expect(stdout).toContain(`setval('public.s', ${last}, true)`);
    });

    it.each([
      ['by its name', 'SELECT last_value FROM s WHERE o IS NOT NULL', 'QUERY'],
      ['in a view', 'SELECT last_value FROM one WHERE o IS NOT NULL', 'QUERY'],
      ['in a function', 'SELECT seen(o)', 'QUERY'],
      ['in pg_sequences', `SELECT last_value FROM pg_sequences WHERE sequencename = 's' AND o IS NOT NULL`, 'QUERY'],
      ['with pg_sequence_last_value()', `SELECT pg_sequence_last_value('s') WHERE o IS NOT NULL`, 'QUERY'],
      ['in a cursor', 'SELECT seen(o)', 'BEGIN; DECLARE c CURSOR FOR QUERY; FETCH c; COMMIT'],
      ["beside another sequence's value", 'SELECT seen(o)', 'INSERT INTO t (v) QUERY RETURNING v'],
    ])('show a long statement only positions that they have had, if it reads one %s', async (_, read, statement) => {
      await nodes[0].query(`CREATE SEQUENCE s; CREATE TABLE done (); CREATE VIEW one AS SELECT last_value FROM s;
        ${routine('FUNCTION seen(bool) RETURNS bigint', 'RETURN (SELECT last_value FROM s)')};
        ${routine('FUNCTION is_over(bigint) RETURNS bool', 'PERFORM pg_sleep(0.005); RETURN EXISTS (TABLE done)')}`);
      await nodes[0].query(NEXT);
      const query = `(WITH RECURSIVE r (position, was_last) AS (
        SELECT 0::bigint, false UNION ALL SELECT (${read}), o FROM r, is_over(position) o WHERE NOT was_last)
        SELECT max(position) FROM r)`;
      const highest = take(nodes[0], statement.replace('QUERY', query));
      const direct = await openClient(cluster.node(1).postgresUri);
      const sleepers = `SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'`;
      await waitFor('the statement runs', async () => (await direct.query(sleepers)).rowCount === 1);
      const last = await take(nodes[1], `SELECT max(nextval('s')) FROM generate_series(1, 70)`);
      await waitFor('its server follows', async () => (await take(direct, 'SELECT last_value FROM s')) >= last);
      await nodes[2].query('INSERT INTO done DEFAULT VALUES');
      expect([await highest, await take(nodes[2], NEXT)]).toEqual([71, 72]);
    });

    it.each([
      ['beside a waiting INSERT', 'SELECT last_value FROM s WHERE o IS NOT NULL', 'QUERY', true],
      ['in pg_sequences', `SELECT max(last_value) FROM pg_sequences WHERE o IS NOT NULL`, 'QUERY', true],
      ['in a read-only block', 'SELECT last_value FROM s WHERE o IS NOT NULL', 'BEGIN READ ONLY; QUERY; END', true],
      ['and is rolled back', 'SELECT last_value FROM s WHERE o IS NOT NULL', 'BEGIN; QUERY; ROLLBACK', true],
      ['and may take a value', `SELECT coalesce(last_value, nextval('s')) FROM s WHERE o IS NOT NULL`, 'QUERY', false],
      ['in dynamic SQL', `SELECT run('SELECT last_value FROM s', o)`, 'QUERY', false],
      [
        'after a schema change',
        'SELECT last_value FROM v WHERE o IS NOT NULL',
        'CREATE VIEW v AS TABLE s; QUERY',
        false,
      ],
    ])('continue after the position that a parked node has read %s', async (_, read, statement, hasWriter) => {
      await nodes[0].query(`CREATE SEQUENCE s; ALTER TABLE t ALTER id SET DEFAULT nextval('s');
        ${routine('FUNCTION run(text, bool, OUT r bigint)', 'EXECUTE $1 INTO r')};
        ${routine('FUNCTION pause(bigint) RETURNS bool', 'PERFORM pg_sleep(0.005); RETURN true')}`);
      await nodes[1].query(NEXT);
      const writer = hasWriter ? await delayed(0) : undefined;
      const query = `(WITH RECURSIVE r (position) AS (
        SELECT 0::bigint UNION ALL SELECT (${read}) FROM r, pause(position) o WHERE position < 256)
        SELECT max(position) FROM r)`;
      let seen = 0;
      const reading = take(nodes[0], statement.replace('QUERY', query)).then((position) => (seen = position));
      const direct = await openClient(cluster.node(1).postgresUri);
      const sleepers = `SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'`;
      await waitFor('the statement runs', async () => (await direct.query(sleepers)).rowCount === 1);
      await waitFor('it has seen the spot', async () => seen > 0 || (await take(nodes[1], NEXT)) > 256);
      await reading;
      // Only a COMMIT waits for the cluster.
      if (statement.endsWith('ROLLBACK'))
        await waitFor('the cluster follows', async () => (await take(nodes[2], 'SELECT last_value FROM s')) >= seen);
      expect(await take(nodes[2], NEXT)).toBeGreaterThan(seen);
      expect(await take(nodes[2], NEXT)).toBeLessThan(1000);
      await writer?.proceed();
    });

    it('move idle servers past the committed values, for their own dumps and standbys', async () => {
      await nodes[0].query('INSERT INTO t (v) SELECT 0 FROM generate_series(1, 500)');
      const position = async (): Promise<number> =>
        (await queryOnce<{ n: number }>(cluster.node(3).postgresUri, 'SELECT last_value::int AS n FROM t_id_seq'))[0].n;
      await expect.poll(position, PATIENT).toBeGreaterThanOrEqual(500);
      expect(await take(nodes[2])).toBe(501);
    });

    it('move a server past the committed values after its turn, and after a value that it took without', async () => {
      const on = async (node: number, sql: string): Promise<number> =>
        (await queryOnce<{ n: number }>(cluster.node(node).postgresUri, sql))[0].n;
      const position = (node: number) => () => on(node, 'SELECT last_value::int AS n FROM t_id_seq');
      await take(nodes[0]);
      for (const node of [2, 3]) await expect.poll(position(node), PATIENT).toBe(100);
      // These values need no new reservation.
      expect([await take(nodes[1]), await take(nodes[0]), await take(nodes[0])]).toEqual([2, 3, 4]);
      await expect.poll(position(2), PATIENT).toBeGreaterThanOrEqual(4);
      await on(3, `SELECT nextval('t_id_seq')::int AS n`);
      await nodes[0].query('INSERT INTO t (v) SELECT 0 FROM generate_series(1, 500)');
      await expect.poll(position(3), PATIENT).toBeGreaterThanOrEqual(504);
    });

    it('do not wait for a role that may not use the sequence', async () => {
      await nodes[0].query('DROP ROLE IF EXISTS ann; CREATE ROLE ann LOGIN; GRANT USAGE ON SCHEMA public TO ann');
      const running = await sessionOn(cluster.node(1), 'ann');
      const { end } = await running.sleep(`SELECT pg_sleep(100), nextval('t_id_seq')`);
      expect(await inTurn()).toEqual([1, 2, 3, 4]);
      await running.cancelVia(cluster.node(1));
      expect(await end).toBe('57014');
    });
  },
);
