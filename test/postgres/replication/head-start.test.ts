/** The other nodes replay a large transaction of node 1 while it runs. */
import type pg from 'pg';
import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { cleanUpLater } from '../../support/cleanup.ts';
import { openClient } from '../../support/clients.ts';
import { useCluster } from '../../support/fixture.ts';
import { FLUSH, headStartsOf, OPEN_REPLAYS, type HeadStartCounts } from '../../support/head-starts.ts';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { NO_LEASE } from '../../support/running-cluster.ts';
import { waitFor } from '../../support/wait-for.ts';

const PEERS = [2, 3];
const LIMIT = { timeoutMs: 60_000 };
const LEASE_MODES = [
  ['with', 'RESET multimaster.write_lease'],
  ['without', NO_LEASE],
];

/** Inserts 1 kB for each ID. 2,000 rows are enough for a head start. */
const rows = (first: number, last: number, table = 't'): string =>
  `INSERT INTO ${table} (id, s) SELECT i, repeat('x', 1000) FROM generate_series(${first}, ${last}) i`;

/** Returns a statement in which the proxy cannot see `sql`. */
const hidden = (sql: string): string => `DO $$ BEGIN EXECUTE reverse('${Array.from(sql).reverse().join('')}'); END $$`;

const SKIP_CHECKS = 'SET LOCAL session_replication_role = replica';

const SCHEMA = `
  CREATE TABLE t (id int PRIMARY KEY, s text);
  CREATE TABLE small (id int PRIMARY KEY, s text);
  CREATE TABLE other (id int PRIMARY KEY, s text);
  CREATE TABLE child (id int PRIMARY KEY, s text, parent int DEFAULT 1 REFERENCES small DEFERRABLE);
  CREATE TABLE strict (parent int REFERENCES small);
  CREATE TABLE keyless (id int, s text);
  CREATE TABLE unrelated (id int);
  CREATE FUNCTION run(sql text, OUT result bigint) LANGUAGE plpgsql AS $$ BEGIN EXECUTE sql INTO result; END $$;
  CREATE TABLE parts (id int PRIMARY KEY, s text) PARTITION BY RANGE (id);
  CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (10000);
  CREATE TABLE high PARTITION OF parts DEFAULT;
  CREATE FUNCTION zone(int) RETURNS text IMMUTABLE LANGUAGE plpgsql
    AS $$ BEGIN RETURN current_setting('TimeZone'); END $$;
  CREATE DOMAIN tokyo AS timestamptz CHECK (VALUE::text LIKE '%+09');
  CREATE TABLE zoned (id int PRIMARY KEY, s text, zone text GENERATED ALWAYS AS (zone(id)) STORED)`;

describe.each(BOTH_VERSIONS)('on $name', ({ postgresBin }) => {
  // The newest version runs its sessions in workers.
  const env = { PGMM_AUTO_WORKERS: postgresBin === undefined ? '2' : '0' };
  const c = useCluster({ postgresBin, env, asSuperuser: true, settings: { apply: { sessions: 4 } } });
  let servers: pg.Client[];
  let before: HeadStartCounts[];
  let batch: pg.Client;

  beforeAll(() => c.on(1, SCHEMA));
  beforeEach(async () => {
    await c.on(1, 'TRUNCATE t, small, other, child, strict, keyless, parts, zoned', rows(1, 3, 'small'));
    servers = await Promise.all([1, 2, 3].map((node) => c.direct(node)));
    before = await Promise.all([1, 2, 3].map((node) => headStartsOf(c.cluster, node)));
    batch = await c.connect(1);
  });
  afterEach(() => c.expectSame());

  /** Returns the increase of a node's metrics during this test. */
  async function counts(node: number): Promise<HeadStartCounts> {
    const now = Object.entries(await headStartsOf(c.cluster, node)) as [keyof HeadStartCounts, number][];
    return Object.fromEntries(now.map(([name, value]) => [name, value - before[node - 1][name]])) as HeadStartCounts;
  }

  async function reach(name: keyof HeadStartCounts, least: number, nodes = PEERS): Promise<void> {
    await servers[0].query(FLUSH);
    for (const node of nodes) {
      const options = { ...LIMIT, describe: () => counts(node) };
      await waitFor(`node ${node} has ${least} ${name}`, async () => (await counts(node))[name] >= least, options);
    }
  }

  /** Begins the batch with these statements and 2,000 rows, and waits until both peers have replayed most of that. */
  async function begin(first = ''): Promise<void> {
    await batch.query(`BEGIN; ${first}; ${rows(1, 2000)}`);
    await reach('rows', 1000);
  }

  async function commit(expected: Partial<HeadStartCounts> = { used: 1, failed: 0 }, nodes = PEERS): Promise<void> {
    await batch.query('COMMIT');
    for (const node of nodes) expect(await counts(node)).toMatchObject(expected);
  }

  async function nothingIsOpen(): Promise<void> {
    for (const server of servers)
      await waitFor('no replay is open', async () => (await server.query(OPEN_REPLAYS)).rowCount === 0, LIMIT);
  }

  const count = async (from: string): Promise<number> => Number((await c.rows(`SELECT count(*) FROM ${from}`))[0][0]);

  it('replays rows before COMMIT, and shows them only afterwards', async () => {
    const listener = await c.connect(2);
    const payloads: unknown[] = [];
    await listener.on('notification', ({ payload }) => payloads.push(payload)).query('LISTEN news');
    await begin(`NOTIFY news, 'early'`);
    await batch.query('UPDATE t SET s = upper(s) WHERE id > 500; DELETE FROM t WHERE id <= 100');
    await reach('rows', 3000);
    expect([await count('t'), payloads]).toEqual([0, []]);
    await commit();
    expect([await count('t'), await count(`t WHERE s LIKE 'X%'`)]).toEqual([1900, 1500]);
    await waitFor('the notification arrives', () => payloads.length > 0);
    expect(payloads).toEqual(['early']);
  });

  it('replays COPY, a script of small statements, and a table without a key', async () => {
    await batch.query('BEGIN');
    for (let id = 1; id <= 1050; id++) await batch.query(`INSERT INTO keyless VALUES (${id % 7}, repeat('x', 1800))`);
    await reach('rows', 600);
    await batch.query(`DELETE FROM keyless WHERE id = 1; COPY t FROM PROGRAM 'seq -f "%.0f,x" 1 100000' (FORMAT csv)`);
    await reach('rows', 80_000);
    await commit();
    expect([await count('keyless'), await count('t')]).toEqual([900, 100_000]);
  });

  it('is not offered by a node that replays it, or for a session that bypasses the proxy', async () => {
    // The setting makes the changes begin with a logical message.
    await batch.query('BEGIN; UPDATE other SET s = s');
    await batch.query(`SET LOCAL TimeZone = 'UTC'`);
    await batch.query(rows(1, 3000, 'keyless'));
    await servers[2].query(`BEGIN; ${rows(1, 3000, 'other')}`);
    await reach('rows', 2000);
    // These commits follow the open transactions in the WAL of nodes 2 and 3.
    for (const node of PEERS) await c.on(node, rows(10 + node, 10 + node, 'small'));
    await commit({ used: 1, withdrawn: 0, yielded: 0, failed: 0 });
    await servers[2].query('ROLLBACK');
    expect(await counts(1)).toEqual({ rows: 0, used: 0, withdrawn: 0, yielded: 0, failed: 0 });
  });

  it('replays a procedure that commits', async () => {
    await servers[0].query('BEGIN; LOCK other');
    const call = batch.query(`DO $$ BEGIN ${rows(1, 2000)}; PERFORM FROM other; COMMIT; END $$`);
    const holder = servers[0];
    servers[0] = await c.direct(1);
    await reach('rows', 1000);
    await holder.query('ROLLBACK');
    await call;
    expect([await count('t'), (await counts(2)).used]).toEqual([2000, 1]);
  });

  it('replays in a database whose decoder was suspended', async () => {
    await c.on(1, 'CREATE DATABASE idle');
    batch = await openClient(new URL('/idle', c.cluster.node(1).uri).href);
    await batch.query('CREATE TABLE t (id int PRIMARY KEY, s text)');
    const decoders = `SELECT FROM pg_stat_activity WHERE datname = 'idle' AND application_name LIKE '%decoder'`;
    await waitFor('the decoder is suspended', async () => (await servers[0].query(decoders)).rowCount === 0);
    await batch.query(`BEGIN; ${rows(1, 2000)}`);
    // A suspension lasts for at least 15 seconds.
    const resumed = async (): Promise<boolean> => (await servers[0].query(decoders)).rowCount === 1;
    await waitFor('the decoder is resumed', resumed, { timeoutMs: 12_000 });
    await reach('rows', 1000);
    await commit();
  });

  it.each([
    ['ROLLBACK', () => batch.query('ROLLBACK')],
    ['an error', () => expect(batch.query('SELECT 1 / 0')).rejects.toThrow('division by zero')],
    ['a disconnection', () => batch.end()],
  ])('leaves nothing after %s', async (_name, end) => {
    await begin();
    await end();
    await reach('withdrawn', 1);
    await nothingIsOpen();
    await c.on(2, rows(1, 10));
    expect(await count('t')).toBe(10);
  });

  it('replays subtransactions, and keeps its work after a small rollback', async () => {
    await begin('SAVEPOINT a');
    await batch.query(`DO $$ BEGIN FOR i IN 1990..4000 LOOP
      BEGIN INSERT INTO keyless VALUES (i); INSERT INTO t VALUES (i, repeat('y', 1000));
      EXCEPTION WHEN unique_violation THEN END;
    END LOOP; END $$; RELEASE a`);
    await reach('rows', 4500);
    await commit({ used: 1, withdrawn: 0, failed: 0 });
    expect([await count('t'), await count('keyless')]).toEqual([4000, 2000]);
  });

  it.each([
    ['many rows', rows(2001, 4000), 3000],
    // PostgreSQL does not report the abort of a subtransaction with so many TOAST chunks.
    [
      'a large value',
      `INSERT INTO t SELECT 2001, string_agg(md5(i::text), '') FROM generate_series(1, 300000) i`,
      2000,
    ],
  ])('starts again after a rollback of %s that it has received', async (_name, undone, replayed) => {
    await begin();
    await batch.query(`SAVEPOINT a; ${undone}`);
    await reach('rows', replayed);
    await batch.query(`ROLLBACK TO a; RELEASE a; ${rows(3001, 6000)}`);
    await reach('withdrawn', 1);
    await reach('rows', replayed + 1900);
    await commit({ used: 1, withdrawn: 1, failed: 0 });
    expect(await c.rows('SELECT count(*), sum(id) FROM t')).toEqual([['5000', '15502500']]);
  });

  it('commits no row that is rolled back just before COMMIT', async () => {
    await begin();
    await batch.query(`SAVEPOINT a; ${rows(2001, 4000)}`);
    await reach('rows', 3000);
    await batch.query('ROLLBACK TO a');
    await commit({ withdrawn: 1, failed: 0 });
    expect(await count('t')).toBe(2000);
  });

  it('waits for the commits on which later changes depend', async () => {
    await begin();
    // Node 2 cannot commit while the backend of its committer is stopped.
    const committers = `SELECT pid FROM pg_stat_activity
      WHERE application_name = 'pgmm committer' AND datname = current_database()`;
    const pids = (await servers[1].query<{ pid: number }>(committers)).rows.map(({ pid }) => pid);
    const writer = await c.connect(1);
    await writer.query('SET synchronous_commit = local');
    for (const pid of pids) process.kill(pid, 'SIGSTOP');
    const written = writer.query(rows(1, 5, 'other'));
    try {
      await waitFor('node 1 has the rows', async () => (await servers[0].query('TABLE other')).rowCount === 5);
      await batch.query(`UPDATE other SET s = 'seen'; ${rows(2001, 4000)}`);
      await reach('rows', 3000, [3]);
      expect((await counts(2)).rows).toBeLessThanOrEqual(2000);
    } finally {
      for (const pid of pids) process.kill(pid, 'SIGCONT');
    }
    await written;
    await reach('rows', 3000);
    await commit();
    expect(await count(`other WHERE s = 'seen'`)).toBe(5);
  });

  it('checks a foreign key early, unless the origin may have deferred it', async () => {
    const deferred = `${rows(1, 5, 'child')}; INSERT INTO child VALUES (6, '', 9)`;
    await begin(`SET CONSTRAINTS ALL DEFERRED; ${deferred}; INSERT INTO strict VALUES (2)`);
    for (const server of servers)
      expect((await server.query('SELECT id FROM small ORDER BY id FOR UPDATE SKIP LOCKED')).rows).toEqual([
        { id: 1 },
        { id: 3 },
      ]);
    await batch.query(rows(9, 9, 'small'));
    await commit();
    expect(await count('child')).toBe(6);
  });

  it.each<[string, () => Promise<unknown>]>([
    ['SET LOCAL', () => batch.query(`BEGIN; ${SKIP_CHECKS}`)],
    ['an earlier SET', () => batch.query('SET session_replication_role = replica')],
    ['set_config()', () => batch.query('SELECT set_config($1, $2, false)', ['session_replication_role', 'replica'])],
    [
      'an option of the connection',
      async () => {
        const uri = new URL(c.cluster.node(1).uri);
        uri.searchParams.set('options', '-c session_replication_role=replica');
        batch = await openClient(uri.href);
      },
    ],
    [
      'a function',
      async () => {
        await c.on(1, `CREATE FUNCTION skips() RETURNS void LANGUAGE plpgsql AS 'BEGIN ${SKIP_CHECKS}; END'`);
        cleanUpLater(() => c.on(1, 'DROP FUNCTION skips'));
        await batch.query('BEGIN; SELECT skips()');
      },
    ],
  ])('locks no parent row if the origin skips foreign keys by %s', async (_name, skipChecks) => {
    await skipChecks();
    await begin('INSERT INTO strict VALUES (2)');
    await batch.query(rows(2001, 4000));
    await reach('rows', 3000);
    for (const server of servers) expect((await server.query('TABLE small FOR UPDATE SKIP LOCKED')).rowCount).toBe(3);
    await commit();
    expect(await count('strict')).toBe(1);
  });

  describe.each(LEASE_MODES)(
    'is not noticed on a parent row that the origin has not locked, %s the lease,',
    (lease, setting) => {
      const TAKE = 'SELECT count(*) FROM (SELECT FROM $parent FOR UPDATE SKIP LOCKED) free';
      const SERIALIZABLE = 'BEGIN ISOLATION LEVEL SERIALIZABLE';

      it.each([
        ['NOWAIT', '', TAKE.replace('SKIP LOCKED', 'NOWAIT'), undefined],
        ['a block', 'BEGIN', TAKE, undefined],
        ['a SERIALIZABLE block', SERIALIZABLE, TAKE, undefined],
        ['a block with parameters', 'BEGIN', `${TAKE} WHERE $1`, [true]],
        ['a function', '', 'SELECT $parent() AS count', undefined],
        ['a function with parameters', '', 'SELECT $parent() AS count WHERE $1', [true]],
        ['dynamic SQL', '', 'SELECT run($1) AS count', [TAKE]],
      ])('by %s', async (name, first, sql, values) => {
        const parent = `${name} ${lease}`.replaceAll(' ', '_').toLowerCase();
        const named = (text: string): string => text.replaceAll('$parent', parent);
        await c.on(
          1,
          named(`CREATE TABLE $parent (id int PRIMARY KEY); CREATE TABLE $parent_child (id int REFERENCES $parent);
          CREATE FUNCTION $parent() RETURNS bigint LANGUAGE sql AS '${TAKE}'; INSERT INTO $parent VALUES (1)`),
        );
        const client = await c.connect(2);
        await client.query(setting);
        await begin(named(`${hidden(SKIP_CHECKS)}; INSERT INTO $parent_child VALUES (1)`));
        expect((await servers[1].query(named(TAKE))).rows).toEqual([{ count: '0' }]);
        if (first !== '') await client.query(first);
        const parameters = values?.map((value) => (typeof value === 'string' ? named(value) : value));
        expect((await client.query(named(sql), parameters)).rows).toEqual([{ count: '1' }]);
        if (first !== '') await client.query('COMMIT');
        await batch.query('COMMIT');
        expect(await count(`${parent}_child`)).toBe(1);
      });
    },
  );

  describe.each(LEASE_MODES)('is not noticed by a statement that began before it, %s the lease,', (_lease, setting) => {
    const TAKE = 'SELECT count(*) FROM (SELECT FROM small FOR UPDATE SKIP LOCKED) free';
    const UNTIL_RESUMED = 'WHILE NOT EXISTS (TABLE unrelated) LOOP PERFORM pg_sleep(0.05); END LOOP';

    /** Begins a batch whose head start would lock a row of `small`, and waits until node 2 has ended or caught up. */
    async function beginUnchecked(): Promise<void> {
      await batch.query(`BEGIN; ${hidden(SKIP_CHECKS)}; INSERT INTO strict VALUES (2); ${rows(1, 2000)}`);
      await servers[0].query(FLUSH);
      const isSettled = ({ yielded, rows }: HeadStartCounts): boolean => yielded > 0 || rows >= 1000;
      await waitFor('node 2 has met the table', async () => isSettled(await counts(2)), LIMIT);
    }

    it('in a function', async () => {
      await c.on(
        1,
        `CREATE OR REPLACE FUNCTION later() RETURNS bigint LANGUAGE plpgsql
          AS $$ BEGIN ${UNTIL_RESUMED}; RETURN (${TAKE}); END $$`,
      );
      const client = await c.connect(2);
      await client.query(setting);
      const taken = client.query('SELECT later()');
      const sleeps = `SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'`;
      await waitFor('the function runs', async () => (await servers[1].query(sleeps)).rowCount === 1);
      await beginUnchecked();
      await c.on(3, 'INSERT INTO unrelated VALUES (1)');
      cleanUpLater(() => c.on(1, 'DELETE FROM unrelated'));
      const { rows: found } = await taken;
      await batch.query('COMMIT');
      expect(found).toEqual([{ later: '3' }]);
    });

    it('in a cursor', async () => {
      const client = await c.connect(2);
      await client.query(setting);
      await client.query('BEGIN; DECLARE c CURSOR FOR SELECT FROM small FOR UPDATE SKIP LOCKED');
      await beginUnchecked();
      const { rowCount } = await client.query('FETCH ALL c');
      await client.query('COMMIT');
      await batch.query('COMMIT');
      expect(rowCount).toBe(3);
    });
  });

  it('continues beside a session without the lease that writes its table, and uses NOWAIT on another', async () => {
    await begin();
    const client = await c.connect(2);
    await client.query(NO_LEASE);
    for (const sql of [rows(5000, 5000), 'BEGIN', rows(5001, 5001), 'TABLE unrelated FOR UPDATE NOWAIT', 'COMMIT'])
      await client.query(sql);
    await commit();
  });

  it('stops after 50,000 foreign key values that it cannot check', async () => {
    const ids = 'generate_series(11, 90010)';
    await batch.query(`BEGIN; SET CONSTRAINTS ALL DEFERRED; INSERT INTO child SELECT i, '', i FROM ${ids} i`);
    await reach('rows', 50_000);
    await batch.query(`INSERT INTO small SELECT ${ids}`);
    await commit();
    expect((await counts(2)).rows).toBeLessThan(60_000);
    expect(await count('child')).toBe(90_000);
  });

  describe('has its WAL read on the origin before COMMIT', () => {
    async function beginAndScan(first: string): Promise<void> {
      const { now } = (await servers[0].query<{ now: string }>('SELECT now()::text')).rows[0];
      await begin(first);
      await batch.query(rows(2001, 4000));
      await reach('rows', 3000);
      const scans = `SELECT FROM pg_stat_activity WHERE query ~ '^EXECUTE (wal|flushed)' AND query_start > '${now}'`;
      await waitFor('the WAL is read', async () => (await servers[0].query(scans)).rowCount !== 0);
    }

    it('and sends the locks from before and after', async () => {
      const lock = (id: number): string => `SELECT FROM small WHERE id = ${id} FOR UPDATE`;
      await beginAndScan(`${lock(1)}; SAVEPOINT a; ${lock(2)}`);
      await batch.query(`ROLLBACK TO a; ${lock(3)}`);
      await batch.query(`PREPARE TRANSACTION 'scanned'`);
      const free = await servers[1].query('SELECT id FROM small FOR UPDATE SKIP LOCKED');
      await batch.query(`COMMIT PREPARED 'scanned'`);
      expect(free.rows).toEqual([{ id: 2 }]);
    });

    it.each([
      ['and commits', 'SELECT'],
      ['and commits after a rollback of rows that were read', `ROLLBACK TO a; ${rows(1, 3000)}`],
      ['and commits directly after such a rollback', 'ROLLBACK TO a'],
    ])('%s', async (_name, last) => {
      await beginAndScan(`DO $$ BEGIN ${rows(1, 5, 'other')}; END $$; SAVEPOINT a`);
      await batch.query(`${last}; COMMIT`);
      expect(await count('other')).toBe(5);
    });

    it('and is refused for an early write that is not decoded', async () => {
      await beginAndScan(`DO $$ BEGIN UPDATE information_schema.sql_parts SET comments = 'x'; END $$`);
      await expect(batch.query('COMMIT')).rejects.toMatchObject({ code: '0A000' });
    });
  });

  it('continues beside writers of other rows and tables on all nodes', async () => {
    let id = 100_000;
    const writers = await c.writers([1, 2, 3], (client) => client.query(rows(++id, id, id % 2 ? 't' : 'other')));
    await begin();
    await writers.advance(5);
    await batch.query(rows(2001, 4000));
    await reach('rows', 3000);
    await commit();
    await writers.stop();
  });

  it('yields to a session that waits for its lock', async () => {
    await begin(`UPDATE small SET s = 'batch' WHERE id = 1`);
    await servers[1].query('SELECT FROM small WHERE id = 1 FOR UPDATE');
    await commit({ used: 0, yielded: 1 }, [2]);
    expect([await count('t'), (await counts(3)).used]).toEqual([2000, 1]);
  });

  it('yields instead of waiting for a lock, and aborts nobody', async () => {
    const local = await c.connect(2);
    await local.query(`${NO_LEASE}; BEGIN; UPDATE small SET s = 'local' WHERE id = 1`);
    await batch.query(`BEGIN; UPDATE small SET s = 'batch' WHERE id = 1; ${rows(1, 2000)}`);
    await reach('yielded', 1, [2]);
    await batch.query('ROLLBACK');
    await local.query('COMMIT');
    expect(await c.rows('SELECT s FROM small WHERE id = 1')).toEqual([['local']]);
  });

  it('has no priority in a conflict with a writer of another node', async () => {
    await batch.query(NO_LEASE);
    await begin(`UPDATE small SET s = 'batch' WHERE id = 1`);
    await (await c.connect(2)).query(`UPDATE small SET s = 'local' WHERE id = 1`);
    await expect(batch.query('COMMIT')).rejects.toMatchObject({ code: '40001' });
    await nothingIsOpen();
    expect([await count('t'), await count(`small WHERE s = 'local'`)]).toEqual([0, 1]);
  });

  it('lets a writer of the same row wait for the transaction, as on one server', async () => {
    await begin(`UPDATE small SET s = 'batch' WHERE id = 1`);
    const waiter = (await c.connect(2)).query(`BEGIN; UPDATE small SET s = s || '+' WHERE id = 1; COMMIT`);
    await reach('yielded', 1);
    await commit({ used: 0, failed: 0 });
    await waiter;
    expect([await count('t'), await count(`small WHERE s = 'batch+'`)]).toEqual([2000, 1]);
  });

  /** Runs `action` while node 1 decodes nothing, and so cannot learn of a rollback from the WAL. */
  async function withoutDecoder(action: () => Promise<unknown>): Promise<void> {
    const idle = `SELECT pid FROM pg_stat_activity
      WHERE application_name LIKE '%decoder' AND datname = current_database() AND wait_event ILIKE '%WaitForWal'`;
    const { pid } = await waitFor('the walsender is idle', async () =>
      (await servers[0].query<{ pid: number }>(idle)).rows.at(0),
    );
    process.kill(pid, 'SIGSTOP');
    try {
      await action();
    } finally {
      process.kill(pid, 'SIGCONT');
    }
  }

  /** Returns the backend of node 1 whose COPY TO has stopped, because the proxy no longer reads it. */
  async function stalledCopy(): Promise<number> {
    const blocked = `SELECT pid, bytes_processed AS bytes FROM pg_stat_progress_copy JOIN pg_stat_activity USING (pid)
      WHERE wait_event = 'ClientWrite'`;
    const seen: (string | undefined)[] = [];
    return await waitFor(
      'the backend cannot send',
      async () => {
        const copy = (await servers[0].query<{ pid: number; bytes: string }>(blocked)).rows.at(0);
        seen.push(copy?.bytes);
        return seen.length >= 5 && new Set(seen.slice(-5)).size === 1 ? copy?.pid : undefined;
      },
      { ...LIMIT, everyMs: 100 },
    );
  }

  describe.each(LEASE_MODES)('is not noticed after its backend was terminated, %s the lease,', (lease, setting) => {
    it.each([
      ['NOWAIT', (table: string) => `SELECT FROM ${table} FOR UPDATE NOWAIT`, 3],
      ['SKIP LOCKED', (table: string) => `SELECT FROM ${table} FOR UPDATE SKIP LOCKED`, 3],
      ['LOCK TABLE', (table: string) => `LOCK ${table} NOWAIT`, null],
      ['dynamic SQL', (table: string) => hidden(`SELECT FROM ${table} FOR UPDATE NOWAIT`), null],
    ])('by %s', async (name, sql, found) => {
      const table = `"${name}.${lease}"`;
      await c.on(1, `CREATE TABLE ${table} (LIKE t INCLUDING ALL)`, rows(1, 3, table));
      const client = await c.connect(2);
      await client.query(setting);
      // The statement would wait for the batch's scopes, which are released only after the head start's rollback.
      await batch.on('error', () => undefined).query(NO_LEASE);
      await begin(`UPDATE ${table} SET s = 'batch'`);
      // The origin's proxy does not notice the end of the backend while its client reads nothing.
      batch.connection.stream.pause();
      const unread = Promise.allSettled([batch.query(`COPY (SELECT * FROM t a, t b) TO STDOUT`)]);
      const pid = await stalledCopy();
      await withoutDecoder(async () => {
        await servers[0].query('SELECT pg_terminate_backend($1, 60000)', [pid]);
        await client.query('BEGIN');
        expect((await client.query(sql(table))).rowCount).toBe(found);
        await client.query('ROLLBACK');
      }).finally(() => batch.connection.stream.resume());
      expect(await unread).toMatchObject([{ status: 'rejected' }]);
    });
  });

  describe('has no locks left when the client learns of a rollback', () => {
    const UPDATE = `UPDATE small SET s = 'batch'`;

    /** Asks the servers themselves, so that no proxy can make room for the statement. */
    async function expectNoLocks(): Promise<void> {
      const found = await Promise.all(servers.map((one) => one.query('SELECT FROM small FOR UPDATE SKIP LOCKED')));
      expect(found.map(({ rowCount }) => rowCount)).toEqual([3, 3, 3]);
    }

    const fails = (sql: string, values?: unknown[]) => () =>
      expect(batch.query(sql, values)).rejects.toMatchObject({ code: '22012' });

    it.each([
      ['ROLLBACK', UPDATE, () => batch.query('ROLLBACK')],
      ['ROLLBACK AND CHAIN', UPDATE, () => batch.query('ROLLBACK AND CHAIN')],
      ['an error', UPDATE, fails('SELECT 1 / 0')],
      ['an error in the extended protocol', UPDATE, fails('SELECT 1 / $1', [0])],
      ['ROLLBACK TO', `SAVEPOINT a; ${UPDATE}`, () => batch.query('ROLLBACK TO a')],
      ['ROLLBACK TO an outer savepoint', `SAVEPOINT a; SAVEPOINT b; ${UPDATE}`, () => batch.query('ROLLBACK TO a')],
      ['an error after a savepoint', `SAVEPOINT a; ${UPDATE}`, fails('SELECT 1 / 0')],
    ])('by %s', async (_name, first, undo) => {
      await begin(first);
      await withoutDecoder(async () => {
        await undo();
        await expectNoLocks();
      });
    });

    it.each([
      ['an exception block', 'BEGIN;', 'RAISE division_by_zero; EXCEPTION WHEN division_by_zero THEN'],
      ['a procedure', '', 'ROLLBACK;'],
    ])('by %s', async (_name, before, undo) => {
      const holder = await c.direct(1);
      await holder.query('BEGIN; LOCK other');
      if (before !== '') await batch.query(before);
      const call = batch.query(`DO $$ BEGIN ${UPDATE}; ${rows(1, 2000)}; PERFORM FROM other; ${undo} END $$`);
      await reach('rows', 1000);
      await withoutDecoder(async () => {
        await holder.query('ROLLBACK');
        await call;
        await expectNoLocks();
      });
    });

    it('by the advisory lock of a session that has left', async () => {
      await batch.query('SELECT pg_advisory_lock(110)');
      await begin(UPDATE);
      const next = await c.connect(2);
      await withoutDecoder(async () => {
        await Promise.all([next.query('SELECT pg_advisory_lock(110)'), batch.end()]);
        await expectNoLocks();
      });
    });
  });

  it('yields to a schema change of another session', async () => {
    await begin();
    await c.on(1, 'ALTER TABLE other ALTER s SET DEFAULT 1');
    await commit({ used: 0, yielded: 1 });
    expect(await count('t')).toBe(2000);
  });

  it('is withdrawn when its transaction changes the schema', async () => {
    await begin();
    await batch.query(`CREATE TABLE late (LIKE t); ${rows(1, 1000, 'late')}`);
    await reach('withdrawn', 1);
    await commit({ used: 0, failed: 0 });
    expect([await count('t'), await count('late')]).toEqual([2000, 1000]);
  });

  it('takes at most half of the apply sessions', async () => {
    const batches = [batch, await c.connect(1), await c.connect(1)];
    for (const [at, client] of batches.entries()) await client.query(`BEGIN; ${rows(at * 2000, at * 2000 + 1999)}`);
    await reach('rows', 3000);
    await c.on(1, rows(1, 1, 'other'));
    expect((await servers[1].query(OPEN_REPLAYS)).rowCount).toBe(2);
    for (const client of batches) await client.query('COMMIT');
    expect(await count('t')).toBe(6000);
  });

  it('leaves a move between partitions until COMMIT, because its replay can lock a partition', async () => {
    await begin(rows(1, 500, 'parts'));
    await batch.query(`UPDATE parts SET id = id + 10000; ${rows(2001, 4000)}`);
    await reach('rows', 2501);
    expect((await counts(2)).rows).toBe(2501);
    await commit();
    expect([await count('low'), await count('high'), await count('t')]).toEqual([0, 500, 4000]);
  });

  it.each([
    ['a column', 'CREATE TABLE $t (at tokyo)', 'now()'],
    ['an array', 'CREATE TABLE $t (at tokyo[])', 'ARRAY[now()]'],
    ['a row', 'CREATE TYPE $t_row AS (at tokyo); CREATE TABLE $t (at $t_row)', 'ROW(now())'],
    ['another domain', 'CREATE DOMAIN $t_type tokyo; CREATE TABLE $t (at $t_type)', 'now()'],
    ['a cast', 'CREATE TABLE $t (at timestamptz CHECK (at::tokyo IS NOT NULL))', 'now()'],
  ])('stops at a domain that depends on the time zone, in %s', async (name, definition, value) => {
    const table = `in_${name.replace(' ', '_')}`;
    await c.on(1, definition.replaceAll('$t', table));
    await begin(`SET LOCAL TimeZone = 'Asia/Tokyo'`);
    await batch.query(`INSERT INTO ${table} VALUES (${value}); ${rows(2001, 4000)}`);
    await reach('rows', 2000);
    await commit({ rows: 2000, used: 0, failed: 1 });
    expect(await count(table)).toBe(1);
  });

  it("replays a table that depends on the client's settings only with those settings", async () => {
    await begin(`SET LOCAL TimeZone = 'Asia/Tokyo'`);
    await batch.query(rows(1, 1000, 'zoned'));
    await reach('rows', 2000);
    expect((await counts(2)).rows).toBe(2000);
    await commit({ used: 0, failed: 1 });
    expect(await count(`zoned WHERE zone = 'Asia/Tokyo'`)).toBe(1000);
  });
});
