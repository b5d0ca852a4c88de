import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type pg from 'pg';
import { describe, expect, it, onTestFinished } from 'vitest';
import { checkPostgres } from '../../../src/cli/check.ts';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { loadConfig } from '../../../src/config/load.ts';
import { LIFT_LIMIT } from '../../../src/sql/lifted-limit.ts';
import { openClient } from '../../support/clients.ts';
import { useCluster } from '../../support/fixture.ts';
import { testedBin } from '../../support/postgres.ts';
import { queryOnce } from '../../support/query-once.ts';
import { isReady } from '../../support/ready.ts';
import { addressOf, startRouter } from '../../support/router/router.ts';
import { waitFor } from '../../support/wait-for.ts';

const c = useCluster({
  asSuperuser: true,
  env: { PGMM_AUTO_WORKERS: '2' },
  serverSettings: ['archive_mode = on', `archive_command = 'true'`, 'max_wal_senders = 11'],
});

const logIn = (node: number, user: string, database = 'postgres'): Promise<pg.Client> =>
  openClient({ ...addressOf(c.cluster, node), user, database }, { mayBeLost: true });
const tooMany = (object: string) => ({ code: '53300', message: `too many connections for ${object}` });
const direct = (node: number, sql: string) => queryOnce(c.cluster.node(node).postgresUri, sql);
const configOf = (node: number) => loadConfig(new PlaygroundDirectory(c.cluster.dir).node(node).config);
const sessionsOf = async (user: string): Promise<number> =>
  (await c.on(1, `SELECT FROM pg_stat_activity WHERE usename = '${user}'`)).rows.length;

async function restartProxy(node: number): Promise<void> {
  await c.cluster.dev('kill', `${node}`, 'proxy');
  await c.cluster.dev('start', `${node}`, 'proxy');
  await waitFor('the node has returned', () => isReady(c.cluster, node));
}

describe('CONNECTION LIMIT of a role', () => {
  it('counts the sessions of all nodes, also those from before the limit or a renaming', async () => {
    await c.on(1, 'CREATE ROLE former LOGIN');
    const [first] = [await logIn(1, 'former'), await logIn(2, 'former')];
    await c.on(1, 'ALTER ROLE former CONNECTION LIMIT 2', 'ALTER ROLE former RENAME TO two');
    for (const node of [1, 2, 3]) await expect(logIn(node, 'two')).rejects.toMatchObject(tooMany('role "two"'));
    await first.end();
    await expect.poll(() => sessionsOf('two')).toBe(1);
    expect((await (await logIn(3, 'two')).query('SELECT 1 AS n')).rows).toEqual([{ n: 1 }]);
  });

  it('admits as many as it allows of clients that arrive together', async () => {
    await c.on(1, 'CREATE ROLE burst LOGIN CONNECTION LIMIT 4');
    const results = await Promise.allSettled([1, 2, 3, 1, 2, 3, 1, 2, 3].map((node) => logIn(node, 'burst')));
    expect(results.filter(({ status }) => status === 'fulfilled')).toHaveLength(4);
  });

  it("is not evaded by the proxy's application_name, and does not apply to a superuser", async () => {
    await c.on(1, 'CREATE ROLE hiding LOGIN CONNECTION LIMIT 1', 'CREATE ROLE root LOGIN SUPERUSER CONNECTION LIMIT 1');
    await (await logIn(1, 'hiding')).query(`SET application_name = 'pgmm apply'`);
    await expect(logIn(2, 'hiding')).rejects.toMatchObject(tooMany('role "hiding"'));
    for (const node of [1, 2]) await logIn(node, 'root');
  });
});

describe('CONNECTION LIMIT of a database', () => {
  const LIMIT = `SELECT datconnlimit FROM pg_database WHERE datname = 'small'`;

  it("counts the clients of all nodes and none of the proxy's connections, and keeps its value", async () => {
    await c.each('CREATE ROLE owner LOGIN', 'CREATE DATABASE small OWNER owner CONNECTION LIMIT 3');
    const clients = await Promise.all([1, 1, 2].map((node) => logIn(node, 'owner', 'small')));
    await clients[0].query('CREATE TABLE t (n int)');
    for (const client of clients) await client.query('INSERT INTO t VALUES (1)');
    for (const node of [1, 3])
      await expect(logIn(node, 'owner', 'small')).rejects.toMatchObject(tooMany('database "small"'));
    expect(await c.rows(LIMIT)).toEqual([['3']]);
    await clients[0].query('ALTER DATABASE small CONNECTION LIMIT 4');
    await logIn(3, 'owner', 'small');
  });

  it('is compared without a lift, which a restart removes', async () => {
    await (await c.direct(3)).query(LIFT_LIMIT, ['small', 32]);
    expect(await direct(3, LIMIT)).not.toEqual([{ datconnlimit: 4 }]);
    await c.expectSame();
    for (const sql of [LIMIT, 'SELECT d."datconnlimit" FROM pg_catalog.pg_database d WHERE d.datconnlimit = 4'])
      expect((await c.on(3, sql)).rows).toEqual([{ datconnlimit: 4 }]);
    for (const sql of [
      'TABLE pg_database',
      'SELECT * FROM pg_catalog.pg_database',
      'SELECT pg_database.* FROM pg_database WHERE datconnlimit = 4 ORDER BY oid',
      'SELECT d.* FROM pg_roles r JOIN pg_database AS d ON d.datdba = r.oid',
      `SELECT (to_json(d) ->> 'datconnlimit')::int AS datconnlimit, datname FROM pg_database d`,
      'SELECT datname, datconnlimit, count(*) FROM pg_database d GROUP BY d.oid',
    ])
      expect((await c.on(3, sql)).rows, sql).toContainEqual(
        expect.objectContaining({ datname: 'small', datconnlimit: 4 }),
      );
    const [{ datconnlimit: lifted }] = await direct(3, LIMIT);
    const restore = `ALTER DATABASE small CONNECTION LIMIT = ${String(lifted)}`;
    expect(await c.refusal(1, restore)).toMatchObject({ code: '22023' });
    const dump = ['--create', '--schema-only', c.cluster.node(3).uri.replace(/[^/]+$/, 'small')];
    const { stdout } = await promisify(execFile)(join(testedBin, 'pg_dump'), dump);
    expect(stdout).toContain('CONNECTION LIMIT = 4;');
    await restartProxy(3);
    await expect.poll(() => direct(3, LIMIT)).toEqual([{ datconnlimit: 4 }]);
  });

  it('refuses everybody but superusers if it is 0', async () => {
    await c.on(1, 'ALTER DATABASE small CONNECTION LIMIT 0');
    await expect(logIn(1, 'owner', 'small')).rejects.toMatchObject(tooMany('database "small"'));
    await logIn(1, 'postgres', 'small');
  });
});

describe('the capacity for databases', () => {
  it('is what pgmm check reports, and CREATE DATABASE names the setting beyond it', async () => {
    const room = async () => (await checkPostgres(configOf(1))).find(({ name }) => name === 'more databases')?.found;
    expect(await room()).toMatch(/^room for 1,/);
    await c.on(1, 'CREATE DATABASE last');
    const refused = { code: '53400', hint: expect.stringContaining('max_wal_senders to at least 13') as string };
    expect(await c.refusal(1, 'CREATE DATABASE beyond')).toMatchObject(refused);
    expect(await c.refusal(2, 'CREATE DATABASE beyond TEMPLATE last')).toMatchObject(refused);
    expect(await c.refusal(2, 'CREATE DATABASE last')).toMatchObject({ code: '42P04' });
    await expect((await logIn(1, 'owner')).query('CREATE DATABASE beyond')).rejects.toMatchObject({ code: '42501' });
    for (const node of [1, 2, 3])
      expect(await direct(node, `SELECT FROM pg_database WHERE datname = 'beyond'`)).toEqual([]);
    await c.on(1, 'DROP DATABASE last');
    await c.on(2, 'CREATE DATABASE beyond');
  });
});

describe("the server's WAL", () => {
  async function set(name: string, value: string): Promise<void> {
    await direct(1, `ALTER SYSTEM SET ${name} = '${value}'`);
    await direct(1, 'SELECT pg_reload_conf()');
    await expect.poll(() => direct(1, `SHOW ${name}`)).toEqual([{ [name]: value }]);
  }

  it('that cannot be archived is a finding and a metric, until it is archived', async () => {
    const FAILING = /^pgmm_finding\{code="archive-failing".* 1$/m;
    const metrics = async (): Promise<string> => (await fetch(c.cluster.node(1).metrics)).text();
    await set('archive_command', 'false');
    await c.on(1, 'NOTIFY archived');
    await direct(1, 'SELECT pg_switch_wal()');
    await expect.poll(metrics).toMatch(FAILING);
    expect(await metrics()).toMatch(/^pgmm_archive_waiting_files [1-9]/m);
    await set('archive_command', 'true');
    await direct(1, 'SELECT pg_switch_wal()');
    await expect.poll(metrics).not.toMatch(FAILING);
  });

  it('gets a warning if max_slot_wal_keep_size is below retention.wal', async () => {
    const results = async () => (await checkPostgres(configOf(1))).filter(({ name }) => name.startsWith('max_slot'));
    expect(await results()).toEqual([]);
    await set('max_slot_wal_keep_size', '1GB');
    expect(await results()).toMatchObject([{ status: 'warning' }]);
    await set('max_slot_wal_keep_size', '20GB');
    expect(await results()).toEqual([]);
  });
});

describe('behind a router', () => {
  const PORT = `SELECT current_setting('port')::int`;

  /** Starts a router whose sessions are on node 3. */
  async function start() {
    const router = await startRouter(c.cluster, { seeds: [3, 2, 1].map((node) => addressOf(c.cluster, node)) });
    onTestFinished(() => router.stop());
    await router.hasNodes(3);
    return router;
  }

  it('a session gets the new password of its role from a later client, and is listed until then', async () => {
    await c.on(1, `CREATE ROLE rotated LOGIN PASSWORD 'old'`, `CREATE ROLE replaced LOGIN PASSWORD 'old'`);
    for (const node of [1, 2, 3]) {
      const file = join(new PlaygroundDirectory(c.cluster.dir).node(node).postgresData, 'pg_hba.conf');
      const rules = ['local all rotated,replaced', 'host all rotated,replaced 127.0.0.1/32'];
      writeFileSync(file, rules.map((rule) => `${rule} scram-sha-256\n`).join('') + readFileSync(file, 'utf8'));
      await direct(node, 'SELECT pg_reload_conf()');
      await expect.poll(() => logIn(node, 'rotated').catch(() => 'refused')).toBe('refused');
    }
    const router = await start();
    const [rotated, replaced] = [
      await router.connect({ user: 'rotated', password: 'old' }),
      await router.connect({ user: 'replaced', password: 'old' }),
    ];
    expect(await rotated.value(PORT)).toBe(c.cluster.node(3).postgresPort);
    expect(await router.heldSessions()).toEqual([]);

    await c.on(
      1,
      `ALTER ROLE rotated PASSWORD 'new'`,
      'DROP ROLE replaced',
      `CREATE ROLE replaced LOGIN PASSWORD 'new'`,
    );
    const reason = expect.stringContaining('password authentication failed') as string;
    await expect.poll(router.heldSessions).toMatchObject(['rotated', 'replaced'].map((user) => ({ user, reason })));
    // The second role has only the name of the session's, so its password must not reach that session.
    for (const user of ['replaced', 'rotated']) await (await router.connect({ user, password: 'new' })).end();
    await expect.poll(router.heldSessions).toMatchObject([{ user: 'replaced' }]);

    await restartProxy(3);
    expect(await rotated.value('SELECT session_user')).toBe('rotated');
    expect(await replaced.ended).toMatchObject({ code: '57P01' });
  });

  it('the sessions of a role that is at its limit leave a node that drains', async () => {
    await c.on(1, 'CREATE ROLE pool LOGIN CONNECTION LIMIT 3');
    const router = await start();
    const pool = await Promise.all([1, 2, 3].map(() => router.connect({ user: 'pool' })));
    await expect(router.connect({ user: 'pool' })).rejects.toMatchObject(tooMany('role "pool"'));
    process.kill(c.cluster.node(3).pids.proxy!, 'SIGTERM');
    await expect.poll(() => router.metrics('moves_total{result="planned"}')).toEqual([3]);
    for (const client of pool) expect(await client.value(PORT)).not.toBe(c.cluster.node(3).postgresPort);
  });
});
