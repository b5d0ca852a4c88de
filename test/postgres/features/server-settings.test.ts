import { appendFileSync, copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { checkPostgres } from '../../../src/cli/check.ts';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { loadConfig } from '../../../src/config/load.ts';
import { SettingsFile } from '../../../src/features/server-settings/settings-file.ts';
import { connect } from '../../../src/postgres/connect.ts';
import type { NodeId } from '../../../src/runtime/ids.ts';
import { WITH_WORKERS } from '../../support/cluster.ts';
import { findingCodes, waitForFinding } from '../../support/findings.ts';
import { useCluster } from '../../support/fixture.ts';
import { installedBin, testedBin } from '../../support/postgres.ts';
import { queryOnce } from '../../support/query-once.ts';

const NODES = [1, 2, 3];
const NO_NEEDS = {
  preparedTransactions: 0,
  walSenders: 0,
  replicationSlots: 0,
  replicationOrigins: 0,
  connections: 0,
  retainedWal: 0,
};
const SOON = { timeout: 60_000, interval: 200 };

const c = useCluster({ asSuperuser: true, ...WITH_WORKERS });

const pathOn = (node: number, file: string): string =>
  join(new PlaygroundDirectory(c.cluster.dir).node(node).postgresData, file);

async function direct(node: number, ...statements: string[]): Promise<unknown> {
  let rows: Record<string, unknown>[] = [];
  for (const sql of statements) rows = await queryOnce(c.cluster.node(node).postgresUri, sql);
  return Object.values(rows.at(0) ?? {}).at(0);
}

const shown = (name: string): Promise<unknown[]> => Promise.all(NODES.map((node) => direct(node, `SHOW ${name}`)));
const files = (): string[][] =>
  NODES.map((node) => readFileSync(pathOn(node, 'postgresql.auto.conf'), 'utf8').split('\n').sort());
const stored = (name: string): (string | undefined)[] =>
  files().map((lines) => lines.find((line) => line.toLowerCase().startsWith(`${name} = `))?.slice(name.length + 3));
const onAll = <Value>(value: Value): Value[] => NODES.map(() => value);

function noticesOf(client: pg.Client): string[] {
  const notices: string[] = [];
  client.on('notice', ({ message, detail }) => notices.push(`${message}: ${detail}`));
  return notices;
}

/** Appends a line to a file of a server until the end of the test. */
function append(node: number, file: string, line: string): void {
  const former = readFileSync(pathOn(node, file));
  appendFileSync(pathOn(node, file), `${line}\n`);
  onTestFinished(() => writeFileSync(pathOn(node, file), former));
}

const isAtLeast = async (major: number): Promise<boolean> =>
  Number(await direct(1, 'SHOW server_version_num')) >= major * 10_000;

describe('ALTER SYSTEM through a proxy', () => {
  it('stores a value on all nodes, and pg_reload_conf() applies it there', async () => {
    expect((await c.on(2, `ALTER SYSTEM SET work_mem = '64MB'`)).command).toBe('ALTER');
    expect(stored('work_mem')).toEqual(onAll(`'64MB'`));
    expect(await shown('work_mem')).toEqual(onAll('4MB'));
    expect((await c.on(3, 'SELECT pg_reload_conf() AS done')).rows).toEqual([{ done: true }]);
    await expect.poll(() => shown('work_mem'), SOON).toEqual(onAll('64MB'));
    await c.batch(1, 'ALTER SYSTEM SET "WORK_MEM" TO DEFAULT');
    await c.on(1, 'BEGIN READ ONLY; DO $$ BEGIN PERFORM pg_catalog.pg_reload_conf(); END $$; ROLLBACK');
    await expect.poll(() => shown('work_mem'), SOON).toEqual(onAll('4MB'));
  });

  it.each([
    ['search_path', `"$user", public, 'a, "b"', 'é'`, `'"$user", public, "a, ""b""", "é"'`],
    ['datestyle', 'iso, dmy', `'iso, dmy'`],
    ['log_line_prefix', String.raw`'it''s \ %m'`, String.raw`'it''s \\ %m'`],
    ['log_min_duration_statement', '-1', `'-1'`],
    ['log_temp_files', '0', `'0'`],
    ['random_page_cost', '1.10', `'1.10'`],
    ['jit', 'false', `'false'`],
    ['app.mode', `''`, `''`],
  ])('writes %s as PostgreSQL does', async (name, value, line) => {
    await c.run(`ALTER SYSTEM SET ${name} = ${value}`);
    expect(stored(name)).toEqual(onAll(line));
    await c.run(`ALTER SYSTEM RESET ${name}`);
    expect(stored(name)).toEqual(onAll(undefined));
  });

  it.each([
    ['SET port = 1', '0A000', 'direct connection'],
    [`SET archive_command = 'true'`, '0A000', 'direct connection'],
    ['RESET listen_addresses', '0A000', 'direct connection'],
    ['SET ssl = on', '0A000', 'direct connection'],
    [`SET shared_preload_libraries = 'missing'`, '22023', 'no library "missing"'],
    [`SET shared_preload_libraries = 'plpgsql,pgoutput'`, '22023', 'Quote each element'],
    [`SET shared_preload_libraries = ''`, '22023', 'use ALTER SYSTEM RESET'],
    [`SET shared_preload_libraries = './PG_VERSION'`, '22023', 'no library'],
    [`SET session_preload_libraries = plpgsql, missing`, '22023', 'no library "missing"'],
    [`SET local_preload_libraries = plpgsql`, '22023', 'no library "plpgsql"'],
    [`SET shared_buffers = '7TB'`, '22023', 'of shared memory'],
    ['SET max_locks_per_transaction = 2000000000', '22023', 'of shared memory'],
    [`SET min_wal_size = '2MB'`, '22023', 'twice wal_segment_size'],
    ['SET ssl_max_protocol_version = "TLSv1"', '22023', 'TLS could not start'],
    ['SET superuser_reserved_connections = 5000', '22023', 'max_connections would be'],
    ['SET wal_level = archive', '22023', 'needs logical'],
    ['SET max_prepared_transactions = 0', '22023', 'needs at least'],
    [`SET max_wal_senders = '0x1'`, '22023', 'needs at least'],
    ['SET max_replication_slots = 1', '22023', 'needs at least'],
    [`SET max_slot_wal_keep_size = '1MB'`, '22023', 'retention.wal'],
    ['SET work_mem = much', '22023', 'invalid value for parameter "work_mem"'],
    ['SET max_connections = 0', '22023', 'outside the valid range'],
    ['SET work_mem = 100, 200', '22023', 'takes only one argument'],
    ['SET no_such_libraries = 1', '42704', 'unrecognized configuration parameter'],
    ['SET block_size = 1', '55P02', 'cannot be changed'],
  ])('refuses %s, and stores nothing', async (words, code, text) => {
    const before = files();
    const error = await c.refusal(2, `ALTER SYSTEM ${words}`);
    expect(error?.code).toBe(code);
    expect([error?.message, error?.detail, error?.hint].join(' ')).toContain(text);
    expect(files()).toEqual(before);
  });

  it.runIf(installedBin !== undefined && installedBin !== testedBin)(
    'refuses a library of another version',
    async () => {
      const library = join(installedBin!, '../lib/pg_stat_statements');
      const error = await c.refusal(2, `ALTER SYSTEM SET shared_preload_libraries = '${library}'`);
      expect(error?.detail).toContain('has no library');
    },
  );

  it('is refused in a transaction block and in a function', async () => {
    const sql = 'ALTER SYSTEM SET work_mem = 100';
    expect(await c.refusal(1, 'SELECT', sql)).toMatchObject({ code: '25001' });
    expect(await c.refusal(1, `SELECT; ${sql}`)).toMatchObject({ code: '25001' });
    expect(await c.refusal(1, `DO $$ BEGIN ${sql}; END $$`)).toMatchObject({ code: '25001' });
    expect(stored('work_mem')).toEqual(onAll(undefined));
  });

  it('names the one node that cannot take a value, and changes no other', async () => {
    await c.on(1, `ALTER SYSTEM SET work_mem = '5MB'`);
    const before = files();
    append(3, 'postgresql.conf', 'not a setting');
    const broken = await c.refusal(1, `ALTER SYSTEM SET work_mem = '6MB'`);
    expect(broken?.detail).toMatch(/syntax error in line \d+ of .*postgresql.conf.*node 3/);
    expect(files()).toEqual(before);
    expect((await waitForFinding(c.cluster, 1, 'restart-would-fail')).nodes).toEqual([3]);
  });

  it('obeys allow_alter_system on each node', async ({ skip }) => {
    if (!(await isAtLeast(17))) skip();
    onTestFinished(async () => {
      await direct(3, 'SELECT pg_reload_conf()');
    });
    append(3, 'postgresql.conf', 'allow_alter_system = off');
    await direct(3, 'SELECT pg_reload_conf()');
    for (const node of [3, 1])
      await expect
        .poll(async () => (await c.refusal(node, 'ALTER SYSTEM RESET jit'))?.message, SOON)
        .toBe('ALTER SYSTEM is not allowed in this environment');
  });

  it("needs PostgreSQL's privileges of the current user", async () => {
    await c.on(1, 'CREATE ROLE tuner', 'GRANT ALTER SYSTEM ON PARAMETER work_mem TO tuner');
    const client = await c.connect(2);
    await client.query('SET ROLE tuner');
    for (const sql of [
      ...['SET jit = off', 'SET port = 1', 'SET shared_preload_libraries = missing', 'RESET jit', 'RESET ALL'].map(
        (words) => `ALTER SYSTEM ${words}`,
      ),
      ...['pg_reload_conf()', 'multimaster.reload_nodes()', 'multimaster.ask_reload(true)'].map(
        (one) => `SELECT ${one}`,
      ),
      'TABLE multimaster.server_setting',
    ])
      await expect(client.query(sql), sql).rejects.toMatchObject({ code: '42501' });
    await c.on(1, 'GRANT EXECUTE ON FUNCTION pg_reload_conf TO tuner');
    await client.query('SET default_transaction_read_only = on');
    await client.query(`ALTER SYSTEM SET work_mem = '7MB'`);
    await client.query('SELECT pg_reload_conf()');
    await expect.poll(() => shown('work_mem'), SOON).toEqual(onAll('7MB'));
  });

  it('leaves all nodes with the same value after concurrent changes', async () => {
    await Promise.all(NODES.map((node) => c.on(node, `ALTER SYSTEM SET work_mem = '1${node}MB'`)));
    expect(stored('work_mem')).toEqual(onAll(expect.stringMatching(/^'1\dMB'$/)));
    expect(new Set(stored('work_mem')).size).toBe(1);
  });

  it('keeps with RESET ALL what a machine or the proxy needs', async () => {
    const level = readFileSync(pathOn(2, 'postgresql.conf'));
    await direct(2, `ALTER SYSTEM SET archive_timeout = 60`, 'ALTER SYSTEM SET jit = off');
    await c.on(1, 'ALTER SYSTEM SET app.note = 1');
    await c.on(1, 'ALTER SYSTEM SET min_wal_size = 100');
    appendFileSync(pathOn(2, 'postgresql.conf'), 'min_wal_size = 2\n');
    const client = await c.connect(1);
    const notices = noticesOf(client);
    await client.query('ALTER SYSTEM RESET ALL');
    expect(notices).toEqual([expect.stringMatching(/not reset.*: archive_timeout, min_wal_size\.$/)]);
    const names = files().map((lines) => lines.flatMap((line) => /^[\w.]+/.exec(line) ?? []));
    expect(names).toEqual([['min_wal_size'], ['archive_timeout', 'min_wal_size'], ['min_wal_size']]);
    expect((await c.refusal(1, 'ALTER SYSTEM RESET min_wal_size'))?.message).toContain('cannot reset');
    writeFileSync(pathOn(2, 'postgresql.conf'), level);
    await c.on(1, 'ALTER SYSTEM SET fsync = off');
    await c.on(1, 'SELECT pg_reload_conf()');
  });
});

describe('the status', () => {
  it('names differences in any setting and in pg_hba.conf, but shows no secret', async () => {
    await expect.poll(() => findingCodes(c.cluster, 1), SOON).toEqual([]);
    append(1, 'postgresql.conf', `lock_timeout = '10min'\napp.key = 'first secret'`);
    append(2, 'postgresql.conf', `lock_timeout = 600000\napp.key = 'first secret'`);
    append(3, 'postgresql.conf', `autovacuum = no\napp.key = 'second secret'`);
    append(3, 'pg_hba.conf', 'host all late 10.0.0.0/8 reject');
    await c.on(1, 'SELECT pg_reload_conf()');
    const tuning = `On node 3, setting autovacuum is 'off', not 'on'; setting lock_timeout is '0', not '10min'; setting app.key differs. `;
    await expect
      .poll(async () => (await waitForFinding(c.cluster, 1, 'tuning-differs')).explanation, SOON)
      .toContain(tuning);
    expect((await waitForFinding(c.cluster, 1, 'servers-differ')).explanation).toMatch(
      /node 3, pg_hba.conf host rule \d+ is 'host all late 10.0.0.0 255.0.0.0 reject', not 'none'/,
    );
  });

  it('names a pending restart, and advises it only if the servers would return', async () => {
    await c.on(1, 'ALTER SYSTEM SET shared_preload_libraries = plpgsql');
    const pending = () => waitForFinding(c.cluster, 2, 'restart-pending');
    await expect.poll(pending, SOON).toMatchObject({
      nodes: NODES,
      explanation: expect.stringContaining('shared_preload_libraries on nodes 1, 2, 3') as string,
      commands: [{ line: expect.stringContaining('pgmm restart') as string }],
    });
    await direct(3, 'ALTER SYSTEM SET shared_preload_libraries = missing');
    await c.on(1, 'SELECT pg_reload_conf()');
    expect((await waitForFinding(c.cluster, 2, 'restart-would-fail')).explanation).toContain('no library "missing"');
    expect((await pending()).commands).toEqual([]);
    await c.on(1, 'ALTER SYSTEM RESET shared_preload_libraries');
    await expect.poll(() => findingCodes(c.cluster, 2), SOON).toEqual([]);
  });
});

it('refuses and reports a list of output plugins without pgoutput', async ({ skip }) => {
  const name = 'output_plugin_libraries';
  if ((await direct(1, `SELECT current_setting('${name}', true)`)) === null) skip();
  expect((await c.refusal(1, `ALTER SYSTEM SET ${name} = wal2json`))?.detail).toContain('needs pgoutput');
  onTestFinished(async () => {
    await direct(3, `ALTER SYSTEM RESET ${name}`, 'SELECT pg_reload_conf()');
  });
  await direct(3, `ALTER SYSTEM SET ${name} = wal2json`, 'SELECT pg_reload_conf()');
  await expect.poll(() => direct(3, `SHOW ${name}`), SOON).toBe('wal2json');
  const results = await checkPostgres(loadConfig(new PlaygroundDirectory(c.cluster.dir).node(3).config));
  expect(results.find((one) => one.name === name)).toMatchObject({
    status: 'failed',
    cure: expect.stringContaining(`'pgoutput', 'wal2json'`) as string,
  });
});

it('reaches a node that was away, which keeps its own values and refuses what it cannot start with', async () => {
  await c.on(1, 'ALTER SYSTEM SET default_statistics_target = 200');
  await direct(3, 'ALTER SYSTEM SET default_statistics_target = 300');
  await c.cluster.dev('kill', '3', 'proxy');
  const module = await direct(1, `SELECT setting || '/plpgsql.so' FROM pg_config WHERE name = 'PKGLIBDIR'`);
  for (const node of [1, 2]) copyFileSync(module as string, pathOn(node, 'module'));
  await c.on(1, `ALTER SYSTEM SET work_mem = '9MB'`);
  await c.on(2, 'SELECT pg_reload_conf()');
  await c.on(1, `ALTER SYSTEM SET shared_preload_libraries = './module'`);
  expect(stored('work_mem')[2]).toBeUndefined();
  await c.cluster.dev('start', '3', 'proxy');
  await expect.poll(() => shown('work_mem'), SOON).toEqual(onAll('9MB'));
  expect(await shown('default_statistics_target')).toEqual(['200', '200', '300']);
  expect(await waitForFinding(c.cluster, 1, 'setting-refused')).toMatchObject({ nodes: [3] });
  expect(stored('shared_preload_libraries')[2]).toBeUndefined();
  copyFileSync(module as string, pathOn(3, 'module'));
  await expect.poll(() => stored('shared_preload_libraries'), SOON).toEqual(onAll(`'"./module"'`));
  await c.on(1, 'ALTER SYSTEM RESET shared_preload_libraries');
});

it.each([false, true])(
  'a proxy undoes a validation that a crash has interrupted (reloaded: %s)',
  async (isReloaded) => {
    const config = loadConfig(new PlaygroundDirectory(c.cluster.dir).node(3).config);
    const crashing = await connect(config, 'postgres', 'test');
    onTestFinished(() => crashing.end());
    const ask = crashing.ask.bind(crashing);
    vi.spyOn(crashing, 'ask').mockImplementation((sql, values) =>
      typeof sql === 'string' && sql.startsWith('ALTER SYSTEM RESET')
        ? Promise.reject(new Error('crash'))
        : ask(sql, values),
    );
    const file = await SettingsFile.open(crashing, NO_NEEDS);
    await c.cluster.dev('kill', '3', 'proxy');
    await expect(file.check({ name: 'temp_buffers', values: ['9MB'] }, 3 as NodeId)).rejects.toThrow('crash');
    expect(stored('temp_buffers')).toEqual([undefined, undefined, `'9MB'`]);
    const valueOf = async (name: string) => (await (await c.direct(3)).query<object>(`SHOW ${name}`)).rows[0];
    if (isReloaded) {
      await direct(3, 'SELECT pg_reload_conf()');
      await expect.poll(() => valueOf('temp_buffers')).toEqual({ temp_buffers: '9MB' });
    }
    await direct(3, 'ALTER SYSTEM SET geqo = off');
    await c.cluster.dev('start', '3', 'proxy');
    await expect.poll(() => stored('temp_buffers'), SOON).toEqual(onAll(undefined));
    await expect.poll(() => valueOf('temp_buffers')).toEqual({ temp_buffers: '8MB' });
    await expect.poll(() => queryOnce(c.cluster.node(3).uri, 'ALTER SYSTEM SET jit = off')).toEqual([]);
    // No other stored setting is applied early, unless the reload is needed.
    expect(await valueOf('geqo')).toEqual({ geqo: isReloaded ? 'off' : 'on' });
    for (const name of ['jit', 'geqo']) await c.on(1, `ALTER SYSTEM RESET ${name}`);
    await direct(3, 'SELECT pg_reload_conf()');
  },
);

it('changes nothing without a majority, where pg_reload_conf() warns and reloads one node', async () => {
  const client = await c.connect(1);
  const notices = noticesOf(client);
  for (const node of ['2', '3']) await c.cluster.dev('kill', node, 'proxy');
  await expect.poll(() => findingCodes(c.cluster, 1), SOON).toContain('majority-lost');
  await direct(1, `ALTER SYSTEM SET work_mem = '8MB'`);
  await client.query('SELECT pg_reload_conf()');
  expect(notices.join()).toContain('could not reload the configuration of all nodes');
  await expect.poll(() => shown('work_mem'), SOON).toEqual(['8MB', '9MB', '9MB']);
  await expect(client.query('ALTER SYSTEM SET jit = off')).rejects.toMatchObject({ code: '57P03' });
  expect(stored('jit')).toEqual(onAll(undefined));
});
