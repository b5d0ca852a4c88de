import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { askStatus } from '../../src/cli/status/ask.ts';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { restartCommand } from '../../src/cli/restart.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { startRouter } from '../support/router/router.ts';
import { waitFor } from '../support/wait-for.ts';
import { startWriters } from '../support/writers.ts';

const NODES = [1, 2, 3];
const settings = { session: { drain_delay: '500ms', drain_timeout: '30s' } };
let cluster: TestCluster;

const filesOf = (node: number) => new PlaygroundDirectory(cluster.dir).node(node);
const direct = async (node: number, sql: string): Promise<unknown> =>
  Object.values((await queryOnce(cluster.node(node).postgresUri, sql)).at(0) ?? {})[0];
const onAll = (sql: string) => Promise.all(NODES.map((node) => direct(node, sql)));
const serverStarts = () => onAll('SELECT pg_postmaster_start_time()::text');
const proxyStart = async (node: number) => (await askStatus(cluster.node(node).metrics)).startedAt;
const allReady = (nodes = NODES) =>
  Promise.all(nodes.map((node) => waitFor(`node ${node} is ready`, () => isReady(cluster, node))));

/** Runs the command on a node. `lines` grows meanwhile, and `done` resolves to the error's message, if any. */
function restart(node: number, ...words: string[]) {
  const lines: string[] = [];
  const done = restartCommand((line) => lines.push(line))
    .parseAsync([...words, '--config', filesOf(node).config], { from: 'user' })
    .then(
      () => undefined,
      (error: unknown) => (error as Error).message,
    );
  const prints = (text: string) =>
    waitFor(text, () => lines.some((line) => line.includes(text)), { describe: () => lines.join('\n') });
  return { lines, done, prints };
}

/** Appends a line to a file until the test ends, or until the returned function is called. */
function append(file: string, line: string): () => void {
  const before = readFileSync(file);
  const undo = () => writeFileSync(file, before);
  appendFileSync(file, `${line}\n`);
  onTestFinished(undo);
  return undo;
}

async function openTransaction(node: number): Promise<pg.Client> {
  const client = new pg.Client(cluster.node(node).uri).on('error', () => undefined);
  onTestFinished(() => client.end());
  await client.connect();
  await client.query('BEGIN; INSERT INTO ledger VALUES (-1)');
  return client;
}

describe('pgmm restart', () => {
  beforeAll(async () => {
    cluster = await (await startCluster({ settings, env: { PGMM_AUTO_WORKERS: '1' } })).ready();
    await queryOnce(cluster.node(1).uri, 'CREATE TABLE ledger (n int)');
  });
  afterEach(() => allReady());
  afterAll(() => cluster.stop());

  it('preloads a library on all nodes, and routed sessions see no error', async () => {
    const router = await startRouter(cluster);
    onTestFinished(() => router.stop());
    await router.hasNodes(3);
    const clients = await Promise.all(NODES.map(() => router.connect()));
    const writers = startWriters(clients, async (client, count) => {
      await client.query('BEGIN');
      await client.query('INSERT INTO ledger VALUES ($1)', [count]);
      await client.query('COMMIT');
    });
    await writers.advance();
    await onAll(`ALTER SYSTEM SET shared_preload_libraries = 'pg_stat_statements'`);
    const { lines, done } = restart(2);
    expect(await done).toBeUndefined();
    await writers.advance();
    await writers.stop();
    expect(await onAll('SHOW shared_preload_libraries')).toEqual(NODES.map(() => 'pg_stat_statements'));
    expect(await onAll('SELECT count(*)::int FROM ledger')).toEqual(NODES.map(() => writers.acknowledged));
    const steps = lines.flatMap((line) => /^node \d: (restarting|ready)/.exec(line)?.[1] ?? []);
    expect(steps).toEqual(NODES.flatMap(() => ['restarting', 'ready']));
    for (const node of NODES) expect(cluster.log(node, 'postgres')).not.toContain('was not properly shut down');
  });

  it('restarts only a proxy, which reads its file again', async () => {
    const before = [await serverStarts(), await proxyStart(1)];
    append(filesOf(3).config, 'guard: off');
    expect(await restart(1, '3', '--proxy-only').done).toBeUndefined();
    const guard = `SELECT value FROM multimaster.settings WHERE name = 'guard'`;
    expect(await queryOnce(cluster.node(3).uri.replace(cluster.role, 'postgres'), guard)).toEqual([{ value: 'off' }]);
    expect([await serverStarts(), await proxyStart(1)]).toEqual(before);
  });

  it.each([
    ['postgresql.conf', 'shared_buffers = many', /node 3: .*postgresql.conf:\d+: shared_buffers/],
    ['postgresql.conf', 'no_such_setting = 1', /node 3: .*postgresql.conf:\d+: no_such_setting/],
    ['postgresql.conf', `work_mem = '4MB`, /node 3: .*postgresql.conf:\d+: syntax error/],
    ['pg_hba.conf', 'host all all nowhere', /node 3: .*pg_hba.conf:\d+: /],
    ['pgmm.yaml', 'no_such_setting: 1', /node 3: .*no_such_setting/],
  ])('restarts nothing if %s has "%s"', async (name, line, message) => {
    const before = await serverStarts();
    append(name === 'pgmm.yaml' ? filesOf(3).config : join(filesOf(3).postgresData, name), line);
    const error = await restart(1).done;
    expect(error).toMatch(message);
    expect(error).toContain('nothing was restarted');
    expect(await serverStarts()).toEqual(before);
  });

  it('stops at a server that does not start, and resumes from another node', async () => {
    const dryRun = restart(1, '--dry-run');
    expect(await dryRun.done).toBeUndefined();
    const [first, second, third] = [...dryRun.lines[0].matchAll(/node (\d)/g)].map(([, id]) => Number(id));
    const before = await serverStarts();
    const undo = append(
      join(filesOf(second).postgresData, 'postgresql.auto.conf'),
      `shared_preload_libraries = 'none'`,
    );
    expect(await restart(1).done).toMatch(new RegExp(`^node ${second}: could not restart.*"none".*--resume`, 's'));
    const startOf = (node: number) => direct(node, 'SELECT pg_postmaster_start_time()::text');
    const restarted = await startOf(first);
    expect(restarted).not.toBe(before[first - 1]);
    await queryOnce(cluster.node(third).uri, 'INSERT INTO ledger VALUES (0)');
    expect(await restart(third, '--resume', '--timeout', '2s').done).toContain(`node ${second}: has not returned`);
    expect(await startOf(third)).toBe(before[third - 1]);

    undo();
    await cluster.dev('start', String(second), 'postgres');
    expect(await restart(third, '--resume').done).toBeUndefined();
    expect(await startOf(first)).toBe(restarted);
    expect(await startOf(third)).not.toBe(before[third - 1]);
    const again = restart(first, '--resume');
    expect(await again.done).toBeUndefined();
    expect(again.lines[0]).toBe('no node is left to restart');
  });

  it('excludes a second command, and admits clients again if a transaction outlasts its time', async () => {
    const client = await openTransaction(1);
    const waiting = restart(2, '1', '--timeout', '8s');
    await waiting.prints('waiting for 1 client');
    expect(await restart(3, '3').done).toContain('another "pgmm restart" is in progress');
    expect(await waiting.done).toContain('node 1: was not drained within 8 s');
    await allReady();
    expect((await client.query('COMMIT')).command).toBe('COMMIT');
  });

  it('keeps the majority if another node fails during the drain, or has failed before', async () => {
    const before = await proxyStart(1);
    const client = await openTransaction(1);
    const waiting = restart(2, '1');
    await waiting.prints('waiting for 1 client');
    await cluster.dev('kill', '3');
    await client.end();
    expect(await waiting.done).toContain('1 of the 2 votes that a quorum needs: bring node 3 back');
    expect(await restart(2).done).toMatch(/^node 3: could not connect.*nothing was restarted/s);
    expect(await restart(2, '1').done).toMatch(/bring node 3 back.*nothing was restarted/s);
    await allReady([1, 2]);
    expect(await proxyStart(1)).toBe(before);
    await cluster.dev('start', '3');
  });
});

describe('pgmm restart with a witness', () => {
  beforeAll(async () => {
    cluster = await (await startCluster({ settings, nodes: 2, witness: true })).ready();
  });
  afterAll(() => cluster.stop());

  it('restarts it too, and can run there', async () => {
    const witnessStart = async () => (await askStatus(cluster.witnessStatus.href)).startedAt;
    const starts = async () => [await proxyStart(1), await proxyStart(2), await witnessStart()];
    const before = await starts();
    expect(await restart(3).done).toBeUndefined();
    expect((await starts()).filter((start) => before.includes(start))).toEqual([]);
    await queryOnce(cluster.node(1).uri, 'CREATE TABLE afterwards ()');
  });
});
