import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { program, startCluster, type TestCluster } from '../support/cluster.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { PATIENCE, transcript, TwoPhaseCluster } from '../support/two-phase.ts';
import { waitFor } from '../support/wait-for.ts';

const LIST = 'SELECT gid FROM pg_prepared_xacts';
const faults = makeTempDir('faults');
let cluster: TestCluster;
let nodes: TwoPhaseCluster;

const add = (id: number): string => `UPDATE t SET n = n + 1 WHERE id = ${id}`;
const expectValue = (id: number, n: number): Promise<void> =>
  nodes.expectEverywhere(`SELECT n FROM t WHERE id = ${id}`, String(n));

async function writes(node: number): Promise<void> {
  await waitFor(`node ${node} commits`, async () => (await nodes.on(node, add(0))) === 'UPDATE', PATIENCE);
}

async function diesAt(point: string, ...statements: string[]): Promise<void> {
  writeFileSync(join(faults, '1'), point);
  expect(await nodes.on(1, ...statements)).toBe('connection lost');
  await writes(2);
}

async function start(...names: string[]): Promise<void> {
  await Promise.all(names.map((name) => cluster.dev('start', name)));
  await nodes.allReady();
}

beforeAll(async () => {
  const settings = { raft: { retain_entries: 100 } };
  cluster = await (await startCluster({ relays: false, settings, env: { PGMM_FAULT_DIR: faults } })).ready();
  nodes = new TwoPhaseCluster(cluster);
  await nodes.allReady();
  await nodes.on(1, 'CREATE TABLE t (id int PRIMARY KEY, n int)', 'INSERT INTO t SELECT generate_series(0, 9), 0');
});
afterEach(() => nodes.expectSettled());
afterAll(async () => {
  await cluster.stop();
  removeTempDir(faults);
});

it('is rolled back when its origin dies before the proposal', async () => {
  await diesAt('coordinator.proposal.before-send', 'BEGIN', add(1), "PREPARE TRANSACTION 'x'");
  expect(await nodes.on(2, "COMMIT PREPARED 'x'")).toBe('42704');
  await start('1');
  await expectValue(1, 0);
});

it('is found and ended through other nodes when its origin dies before the answer', async () => {
  await nodes.prepare(1, 'undone', add(1));
  await diesAt('coordinator.answer.before-send', 'BEGIN', add(2), "PREPARE TRANSACTION 'done'");
  expect(await nodes.on(3, LIST)).toBe('undone done');
  expect(await nodes.on(2, "ROLLBACK PREPARED 'undone'")).toBe('ROLLBACK');
  expect(await nodes.on(3, "COMMIT PREPARED 'done'")).toBe('COMMIT');
  await start('1');
  await expectValue(1, 0);
  await expectValue(2, 1);
});

it('is committed everywhere when a node dies within COMMIT PREPARED', async () => {
  await nodes.prepare(1, 'x', add(3));
  await diesAt('coordinator.commit.before-send', "COMMIT PREPARED 'x'");
  await start('1');
  await expectValue(3, 1);
});

it('outlives its log entry, a crash of all nodes and a new installation, with its locks', async () => {
  await nodes.on(1, 'CREATE TABLE altered (id serial CHECK (id > 0))', 'CREATE VIEW shown AS TABLE altered');
  await nodes.prepare(
    1,
    'x',
    add(4),
    LIST,
    'INSERT INTO altered DEFAULT VALUES',
    'ALTER TABLE altered ADD n int DEFAULT 7',
  );
  for (const node of [1, 2])
    await transcript(cluster.node(node).postgresUri, ["UPDATE multimaster.installation SET fingerprint = ''"]);
  const [, early] = await transcript(cluster.node(1).uri, [
    'BEGIN',
    'SELECT multimaster.current_gid()',
    add(0),
    'COMMIT',
  ]);
  const writeAndAsk = [...Array<string>(50).fill(add(0)), `SELECT multimaster.outcome('${early}')`];
  await waitFor('the log is compacted', async () => (await nodes.on(1, ...writeAndAsk)) === 'unknown', PATIENCE);
  for (const node of ['1', '2', '3']) await cluster.dev('kill', node);
  await start('1', '2', '3');
  await nodes.expectEverywhere(LIST, 'x');
  await nodes.expectEverywhere('SELECT FROM t WHERE id = 4 FOR UPDATE NOWAIT', '55P03');
  await nodes.expectEverywhere(add(0), 'UPDATE');
  expect(await nodes.on(3, "COMMIT PREPARED 'x'")).toBe('COMMIT');
  await expectValue(4, 1);
  await nodes.expectEverywhere('TABLE altered', '1,7');
});

it('wins against writers of a node that was absent at PREPARE, which commits it and stays a member', async () => {
  await cluster.dev('kill', '3', 'proxy');
  await writes(1);
  await nodes.prepare(1, 'x', add(5));
  await start('3');
  const epochs = 'SELECT id, epoch FROM multimaster.nodes';
  const before = await nodes.on(3, epochs);
  expect(await nodes.on(3, 'SELECT gid, transaction IS NULL FROM pg_prepared_xacts')).toBe('x,true');
  expect(await nodes.on(3, 'BEGIN', add(5), 'COMMIT')).toBe('40001');
  await nodes.expectEverywhere(add(0), 'UPDATE');
  const racing = transcript(
    cluster.node(3).uri,
    Array<string>(20)
      .fill(`BEGIN; ${add(5)}; COMMIT`)
      .flatMap((sql) => [sql, 'ROLLBACK']),
  );
  expect(await nodes.on(3, "COMMIT PREPARED 'x'")).toBe('COMMIT');
  await expectValue(5, 1 + (await racing).filter((answer) => answer === 'COMMIT').length);
  expect(await nodes.on(3, epochs)).toBe(before);
});

it('keeps its locks and commits on a node that was recloned from its origin', async () => {
  await nodes.on(1, 'CREATE SEQUENCE restarted');
  await nodes.prepare(1, 'x', add(7), 'ALTER SEQUENCE restarted RESTART WITH 5');
  const { config } = new PlaygroundDirectory(cluster.dir).node(3);
  await promisify(execFile)(process.execPath, [
    ...program(false),
    'reclone',
    '--config',
    config,
    '--from',
    '1',
    '--wait',
  ]);
  await writes(3);
  expect(await nodes.on(3, 'BEGIN', add(7), 'COMMIT')).toBe('40001');
  expect(await nodes.on(3, "COMMIT PREPARED 'x'")).toBe('COMMIT');
  await expectValue(7, 1);
});

it('is not reported as missing by a node without a majority', async () => {
  await nodes.prepare(1, 'x', add(6));
  for (const node of ['1', '2']) await cluster.dev('kill', node, 'proxy');
  for (const sql of [LIST, "COMMIT PREPARED 'unheard of'"])
    expect(await nodes.on(3, 'SET multimaster.read_level = local', sql)).toBe('57P03');
  await start('1', '2');
  expect(await nodes.on(3, "COMMIT PREPARED 'x'")).toBe('COMMIT');
  await expectValue(6, 1);
});
