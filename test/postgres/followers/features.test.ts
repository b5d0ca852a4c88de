import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { parseDocument } from 'yaml';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { askStatus } from '../../../src/cli/status/ask.ts';
import { FEW_CLIENTS } from '../../support/cluster.ts';
import { useCluster } from '../../support/fixture.ts';
import { isFollowing } from '../../support/followers.ts';
import { endOf } from '../../support/lease-cases.ts';
import { sessionOn } from '../../support/other-sessions.ts';
import { testedBin } from '../../support/postgres.ts';
import { inDatabase, queryOnce } from '../../support/query-once.ts';
import { ORDINARY_ROLE } from '../../support/running-cluster.ts';
import { waitFor } from '../../support/wait-for.ts';

const [MEMBER, FOLLOWER] = [1, 2];
/** With this delay no reader is canceled until a test says so. */
const NEVER = '720h';

const c = useCluster({
  ...FEW_CLIENTS,
  nodes: 1,
  followers: 1,
  settings: { ...FEW_CLIENTS.settings, follower: { max_replay_delay: NEVER } },
});

const reader = (database?: string) => sessionOn(c.cluster.node(FOLLOWER), ORDINARY_ROLE, database);
const onServer = (sql: string, node = FOLLOWER) => queryOnce(c.cluster.node(node).postgresUri, sql);
const serverHas = (sql: string) => waitFor(sql, async () => (await onServer(sql)).length > 0);
const followerLog = (): string => c.cluster.log(FOLLOWER, 'proxy');
const countInLog = (text: string): number => followerLog().split(text).length - 1;

/** Runs the statements on the member as a superuser. */
async function administer(database: string, ...statements: string[]): Promise<void> {
  const url = new URL(inDatabase(c.cluster.node(MEMBER).uri, database));
  url.username = 'postgres';
  for (const sql of statements) await queryOnce(url.href, sql);
}

let marks = 0;
/** Waits until the follower has everything that the member has committed. */
async function replayed(): Promise<void> {
  await c.on(MEMBER, `INSERT INTO mark VALUES (${++marks})`);
  await serverHas(`SELECT FROM mark WHERE n = ${marks}`);
}

function configure(setting: string, value: unknown): void {
  const { config } = new PlaygroundDirectory(c.cluster.dir).node(FOLLOWER);
  const document = parseDocument(readFileSync(config, 'utf8'));
  document.setIn(setting.split('.'), value);
  writeFileSync(config, String(document));
}

async function reload(setting: string, value: unknown): Promise<void> {
  const before = countInLog('configuration reloaded');
  configure(setting, value);
  process.kill(c.cluster.node(FOLLOWER).pids.proxy!, 'SIGHUP');
  await waitFor('the follower has reloaded', () => countInLog('configuration reloaded') > before);
}

async function makeOverdue(): Promise<void> {
  onTestFinished(() => reload('follower.max_replay_delay', NEVER));
  await reload('follower.max_replay_delay', '0s');
}

async function whilePaused(work: () => Promise<void>): Promise<void> {
  await c.cluster.dev('pause', String(FOLLOWER), 'proxy');
  await work().finally(() => c.cluster.dev('resume', String(FOLLOWER), 'proxy'));
}

/** Opens a transaction on the follower that has read a table. */
async function report(table: string, database?: string) {
  const session = await reader(database);
  await session.rows('BEGIN ISOLATION LEVEL REPEATABLE READ');
  await session.rows(`SELECT count(*) FROM ${table}`);
  return session;
}

beforeAll(async () => {
  await c.on(MEMBER, 'CREATE TABLE mark (n int PRIMARY KEY)');
  await replayed();
  await waitFor('the follower serves reads', () => isFollowing(c, FOLLOWER));
});

describe('a job on a follower', () => {
  const JOB_WAITS = `SELECT FROM pg_stat_activity WHERE application_name = 'pgmm job' AND wait_event_type = 'Lock'`;
  const endsTried = (): number => c.cluster.log(FOLLOWER, 'postgres').split('is still pending').length - 1;

  beforeAll(async () => {
    await c.each(
      'CREATE TABLE sale (n int) PARTITION BY LIST (n)',
      'CREATE TABLE sale_1 PARTITION OF sale FOR VALUES IN (1)',
      'CREATE TABLE sale_2 PARTITION OF sale FOR VALUES IN (2)',
    );
    await replayed();
  });

  it("waits quietly for a report, whatever its client's timeouts", async () => {
    const [session, tried] = [await report('sale'), endsTried()];
    const client = await c.connect(MEMBER);
    await client.query(`SET lock_timeout = '1s'`);
    await client.query('CREATE INDEX CONCURRENTLY patient ON sale_1 (n)');
    await serverHas(`${JOB_WAITS} AND query_start < now() - interval '2s'`);
    await waitFor('the end of the job has arrived', () => endsTried() > tried);
    await session.rows('COMMIT');
    await replayed();
    expect(await onServer(`SELECT FROM pg_index WHERE indexrelid = 'patient'::regclass AND indisvalid`)).toHaveLength(
      1,
    );
    expect(countInLog('could not replay')).toBe(0);
  });

  it.for([
    'CREATE INDEX CONCURRENTLY ON sale_1 (n)',
    'DROP INDEX CONCURRENTLY patient',
    'VACUUM FULL sale_1',
    'ALTER TABLE sale DETACH PARTITION sale_2 CONCURRENTLY',
  ])('cancels a report once the replay is overdue: %s', async (sql) => {
    const session = await report('sale');
    await c.on(MEMBER, sql);
    await serverHas(JOB_WAITS);
    await session.rows('SELECT 1');
    await makeOverdue();
    await replayed();
    await expect(session.rows('SELECT 1')).rejects.toMatchObject({
      code: '40001',
      message: 'canceling statement due to conflict with recovery',
    });
  });

  it('spares the sessions of a database whose drop the members refuse', async () => {
    await administer('postgres', 'CREATE DATABASE shop');
    await serverHas(`SELECT FROM pg_database WHERE datname = 'shop'`);
    const session = await reader('shop');
    await expect(c.on(MEMBER, 'DROP DATABASE shop WITH (FORCE)')).rejects.toMatchObject({ code: '42501' });
    await replayed();
    await session.rows('SELECT 1');
  });

  it('terminates the idle sessions of a template at once, and a report when the replay is overdue', async () => {
    const [idle, busy] = [await reader('shop'), await report('pg_class', 'shop')];
    await administer('postgres', 'CREATE DATABASE copied TEMPLATE shop');
    await serverHas(`SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = ${idle.pid})`);
    await busy.rows('SELECT 1');
    await makeOverdue();
    await replayed();
    await expect(busy.rows('SELECT 1')).rejects.toThrow(/terminat|not queryable/i);
    await (await reader('copied')).rows('SELECT 1');
  });

  it('terminates the sessions of a database that is renamed or dropped', async () => {
    await reader('copied');
    await administer('postgres', 'ALTER DATABASE copied RENAME TO renamed');
    await replayed();
    await report('pg_class', 'renamed');
    await administer('postgres', 'DROP DATABASE renamed');
    await replayed();
    expect(await onServer(`SELECT FROM pg_database WHERE datname IN ('copied', 'renamed')`)).toEqual([]);
  });

  it('keeps the history of a database only if the follower lacks its change of roles', async () => {
    await administer('postgres', 'CREATE DATABASE other');
    await administer('other', 'CREATE ROLE seen');
    await replayed();
    await whilePaused(async () => {
      await administer('other', 'CREATE TABLE skipped ()');
      await administer('postgres', 'DROP DATABASE other');
      await administer('shop', 'CREATE ROLE unseen');
      await expect(administer('postgres', 'DROP DATABASE shop')).rejects.toMatchObject({
        code: '55006',
        detail: expect.stringContaining(`node ${FOLLOWER} may lack`) as string,
      });
    });
    await replayed();
    await administer('postgres', 'DROP DATABASE shop');
    await replayed();
    expect(await onServer(`SELECT FROM pg_roles WHERE rolname IN ('seen', 'unseen')`)).toHaveLength(2);
  });
});

describe('a follower', () => {
  it.for([
    ['alone', 'ANALYZE alone'],
    ['in_block', 'BEGIN; ANALYZE in_block; COMMIT'],
  ])('gets the statistics of table %s', async ([table, sql]) => {
    await c.on(MEMBER, `CREATE TABLE ${table} WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 10) n`);
    await c.on(MEMBER, sql);
    await serverHas(`SELECT FROM pg_stats WHERE tablename = '${table}'`);
  });

  it('cancels its own ANALYZE without the delay that readers get', async () => {
    const { postgresPort } = c.cluster.node(FOLLOWER);
    await c.each(
      `CREATE FUNCTION slow(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN
        IF current_setting('port') = '${postgresPort}' AND current_setting('application_name') = 'pgmm vacuum'
        THEN PERFORM pg_sleep(1000); END IF; RETURN n; END$$`,
      'CREATE TABLE analyzed AS SELECT 1 AS n',
      'CREATE INDEX ON analyzed (slow(n))',
      'ANALYZE analyzed',
    );
    await serverHas(`SELECT FROM pg_stat_activity WHERE application_name = 'pgmm vacuum' AND wait_event = 'PgSleep'`);
    await c.on(MEMBER, 'DROP TABLE analyzed');
    await replayed();
  });

  it('stores an ALTER SYSTEM that has not waited for it, and reloads only itself', async () => {
    await whilePaused(() => administer('postgres', `ALTER SYSTEM SET work_mem = '7MB'`, 'SELECT pg_reload_conf()'));
    await serverHas(`SELECT WHERE current_setting('work_mem') = '7MB'`);
    const session = await sessionOn(c.cluster.node(FOLLOWER));
    expect([await session.rows('SELECT pg_reload_conf()'), session.notices]).toEqual([[[true]], []]);
  });

  it('never shows a value beyond the position of its sequence', async () => {
    await c.each('CREATE TABLE item (id serial PRIMARY KEY)', 'INSERT INTO item DEFAULT VALUES');
    await c.on(MEMBER, 'ALTER SEQUENCE item_id_seq RENAME TO counter');
    await replayed();
    const sessions = [await c.connect(FOLLOWER), await c.direct(FOLLOWER)];
    const sql = 'SELECT max(id) AS id, (SELECT last_value::int FROM counter WHERE is_called) AS last FROM item';
    await c.writers([MEMBER], (client) => client.query('INSERT INTO item SELECT FROM generate_series(1, 60)'));
    for (let turn = 0, id = 0; id < 3000; turn++) {
      const [row] = (await sessions[turn % 2].query<{ id: number; last: number }>(sql)).rows;
      expect(row.last).toBeGreaterThanOrEqual(row.id);
      ({ id } = row);
    }
  });

  it('follows a sequence that is set back', async () => {
    await c.on(MEMBER, `SELECT setval('counter', 5)`);
    await serverHas('SELECT FROM counter WHERE last_value BETWEEN 5 AND 200');
    await c.on(MEMBER, `SELECT setval('counter', 100000)`);
  });

  it('delivers notifications in order, after their rows', async () => {
    await c.on(MEMBER, 'CREATE TABLE event (n int PRIMARY KEY)');
    await replayed();
    const { client, rows } = await reader();
    const seen: Promise<unknown>[] = [];
    client.on('notification', ({ payload }) => seen.push(onServer(`SELECT n FROM event WHERE n = ${payload}`)));
    await rows('LISTEN events');
    const numbers = [1, 2, 3, 4, 5, 6];
    for (const n of numbers) await c.on(MEMBER, `INSERT INTO event VALUES (${n})`, `NOTIFY events, '${n}'`);
    await waitFor('all notifications have arrived', () => seen.length === numbers.length);
    expect(await Promise.all(seen)).toEqual(numbers.map((n) => [{ n }]));
  });

  it("streams the cluster's changes", async () => {
    const { rows } = await sessionOn(c.cluster.node(FOLLOWER));
    await rows(`SELECT pg_create_logical_replication_slot('consumer', 'test_decoding')`);
    onTestFinished(async () => {
      await rows(`SELECT pg_drop_replication_slot('consumer')`);
    });
    await replayed();
    const changes = `SELECT data FROM pg_logical_slot_peek_changes('consumer', NULL, NULL)
      WHERE data !~ '^(BEGIN|COMMIT)'`;
    await expect
      .poll(() => rows(changes), { timeout: 30_000 })
      .toEqual([[`table public.mark: INSERT: n[integer]:${marks}`]]);
  });

  it.for([
    [FOLLOWER, MEMBER],
    [MEMBER, FOLLOWER],
  ])('lets a statement on node %i be canceled through node %i', async ([node, via]) => {
    const session = await sessionOn(c.cluster.node(node), ORDINARY_ROLE);
    const { end } = await session.sleep();
    await session.cancelVia(c.cluster.node(via));
    expect(await end).toBe('57014');
  });

  it('lists and terminates its own sessions', async () => {
    const [session, other] = [await reader(), await reader()];
    const { end } = await other.sleep();
    const pids = await session.rows('SELECT pid FROM pg_stat_activity WHERE usename = user');
    expect(pids).toEqual(expect.arrayContaining([[session.pid], [other.pid]]));
    expect(await session.rows(`SELECT pg_terminate_backend(${other.pid})`)).toEqual([[true]]);
    expect([await end, session.notices]).toEqual(['57P01', []]);
  });

  it("counts only its own clients against a role's limit", async () => {
    await administer('postgres', 'CREATE ROLE limited LOGIN CONNECTION LIMIT 1');
    await replayed();
    for (const node of [MEMBER, FOLLOWER]) await sessionOn(c.cluster.node(node), 'limited');
    expect(await endOf(sessionOn(c.cluster.node(FOLLOWER), 'limited'))).toBe('53300');
  });

  it('compares itself with a member', async () => {
    const differences = async () => (await askStatus(c.cluster.node(FOLLOWER).metrics)).comparison?.differences ?? [];
    await onServer('CREATE ROLE stray');
    await waitFor('the role is reported', async () => (await differences()).length > 0);
    expect(await differences()).toMatchObject([{ node: MEMBER, object: expect.stringContaining('stray') as string }]);
    await onServer('DROP ROLE stray');
  });
});

describe('a follower that cannot catch up', () => {
  const copiesTaken = (): number => countInLog('installing the cop');

  async function expectCopy(loseHistory: () => Promise<void>): Promise<void> {
    const [session, before] = [await report('mark'), copiesTaken()];
    await whilePaused(loseHistory);
    await waitFor('a copy is installed', () => copiesTaken() > before, { describe: followerLog });
    await waitFor('the follower serves reads', () => isFollowing(c, FOLLOWER));
    await replayed();
    await expect(session.rows('SELECT 1')).rejects.toThrow(/terminat|not queryable/i);
  }

  it('takes a physical copy if it lacks the history of a template, and moves its sequences', async () => {
    await c.on(MEMBER, 'INSERT INTO item DEFAULT VALUES');
    await expectCopy(async () => {
      await administer('postgres', 'CREATE DATABASE model');
      await administer('model', 'CREATE TABLE t AS SELECT 1 AS n');
      await administer('postgres', 'CREATE DATABASE made TEMPLATE model', 'DROP DATABASE model');
    });
    await serverHas(
      `SELECT FROM counter, multimaster.reservation_of('counter') r WHERE 2 * last_value + 1 = r.position`,
    );
    expect(
      await queryOnce(inDatabase(c.cluster.node(FOLLOWER).uri, 'made'), "SELECT FROM pg_class WHERE relname = 't'"),
    ).toHaveLength(1);
  });

  it.runIf(existsSync(join(testedBin, 'pg_dump')))('takes a logical copy if the history is lost', async () => {
    await c.cluster.dev('stop', String(FOLLOWER), 'proxy');
    configure('reclone.method', 'logical');
    await c.cluster.dev('start', String(FOLLOWER), 'proxy');
    await waitFor('the follower serves reads', () => isFollowing(c, FOLLOWER));
    const slots = `FROM pg_replication_slots WHERE slot_name ~ '^pgmm_history_[0-9]+$' AND database = 'postgres'`;
    await expectCopy(async () => {
      await waitFor('the slot is dropped', () =>
        onServer(`SELECT pg_drop_replication_slot(slot_name) ${slots}`, MEMBER),
      );
      await waitFor('the slot is created again', async () => {
        await c.on(MEMBER, `INSERT INTO mark VALUES (${++marks})`);
        return (await onServer(`SELECT ${slots} AND confirmed_flush_lsn IS NOT NULL`, MEMBER)).length > 0;
      });
    });
    expect(followerLog()).toContain('taking a logical copy');
  });
});
