import { execFile } from 'node:child_process';
import { copyFileSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { copyDirectory, dataOf } from '../support/data-copy.ts';
import { waitForFinding } from '../support/findings.ts';
import { DEBIAN_BIN, has } from '../support/programs.ts';
import { inDatabase, queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';

const run = promisify(execFile);
const NODES = [1, 2, 3];

describe.runIf(has('postgresql-15'))('the lineage of a server', () => {
  let cluster: TestCluster;
  const dataDir = (node: number) => join(cluster.dir, `node${node}`, 'pgmm');
  const saved = (name: string) => `${dataOf(cluster, 3)}.${name}`;
  const direct = (node: number, sql: string) => queryOnce(cluster.node(node).postgresUri, sql);
  const oldRows = (node: number) => queryOnce(cluster.node(node).uri, 'SELECT count(*)::int AS n FROM old');
  const copies = (node: number) => cluster.log(node, 'proxy').split('copy of the data of node').length - 1;
  const dev = (verb: string, nodes: readonly number[], part: string) =>
    Promise.all(nodes.map((node) => cluster.dev(verb, String(node), part)));

  function pgmm(node: number, ...words: string[]) {
    const config = join(cluster.dir, `node${node}`, 'pgmm.yaml');
    return run(process.execPath, ['dist/main.js', ...words, '--config', config]);
  }

  /** Gives a stopped node the saved data directory of that name, with the node's own settings. */
  async function putServer(node: number, name: string): Promise<void> {
    const data = dataOf(cluster, node);
    for (const file of readdirSync(data).filter((one) => one.endsWith('.conf')))
      copyFileSync(join(data, file), join(saved(name), file));
    await copyDirectory(saved(name), data);
  }

  /** Makes the servers ordinary ones, changes them, and founds a new cluster of the same name on them. */
  async function foundAgain(change: () => Promise<unknown>): Promise<void> {
    await dev('kill', NODES, 'proxy');
    await Promise.all(NODES.map((node) => pgmm(node, 'leave', '--force', '--removed')));
    for (const node of NODES) rmSync(dataDir(node), { recursive: true });
    await change();
    await dev('start', NODES, 'proxy');
  }

  async function expectMembers(): Promise<void> {
    for (const node of NODES) await waitFor(`node ${node} is a member`, () => isReady(cluster, node));
    for (const node of NODES) expect(await oldRows(node)).toEqual([{ n: 1000 }]);
    await waitFor('a write', () => queryOnce(cluster.node(1).uri, 'UPDATE old SET id = id WHERE id = 1'));
    expect((await verify(targetsOfPlayground(cluster.dir), { waitMs: 30_000 })).differences).toEqual([]);
  }

  async function expectOut(node: number, reason: string): Promise<void> {
    const { explanation, commands } = await waitForFinding(cluster, node, 'wrong-server');
    expect(explanation).toContain(reason);
    expect(JSON.stringify(commands)).toContain('reclone');
    await expect(queryOnce(cluster.node(node).uri, 'CREATE TABLE refused ()')).rejects.toMatchObject({ code: '57P03' });
  }

  /** Node 3 has another cluster's server. A new decision log must not admit it, but a copy must. */
  async function expectCopyAfterNewLog(): Promise<void> {
    await dev('kill', [3], 'proxy');
    rmSync(dataDir(3), { recursive: true });
    await pgmm(3, 'adopt', '--lost-log');
    await dev('start', [3], 'proxy');
    await expectOut(3, 'another cluster of the same name');
    await pgmm(3, 'reclone', '--wait');
    await expectMembers();
  }

  async function dumpOf(node: number): Promise<string> {
    const file = join(cluster.dir, 'dump.sql');
    await run(join(DEBIAN_BIN, 'pg_dump'), ['--file', file, cluster.node(node).postgresUri]);
    return file;
  }

  const load = (node: number, file: string) =>
    run(join(DEBIAN_BIN, 'psql'), ['-Xq', '--file', file, cluster.node(node).postgresUri]);

  beforeAll(async () => {
    cluster = await startCluster({
      relays: false,
      asSuperuser: true,
      postgresBin: DEBIAN_BIN,
      settings: { heartbeat: { timeout: '3s' } },
      serverSettings: ['fsync = off'],
      prepare: (data, node) => (node === 3 ? copyDirectory(data, `${data}.empty`) : Promise.resolve()),
    });
    await cluster.ready();
    await queryOnce(cluster.node(1).uri, 'CREATE TABLE old AS SELECT generate_series(1, 1000) AS id');
    await expectMembers();
    await dev('kill', [3], 'both');
    await copyDirectory(dataOf(cluster, 3), saved('former'));
    await copyDirectory(dataDir(3), saved('former-log'));
    await dev('start', [3], 'both');
    await expectMembers();
  });
  afterAll(() => cluster.stop());

  it('admits founders with equal rows, in whatever order, without a copy', async () => {
    await foundAgain(() => direct(2, 'UPDATE old SET id = id WHERE id % 2 = 0'));
    await expectMembers();
    expect(NODES.map(copies)).toEqual([0, 0, 0]);
  });

  it('gives an empty server a copy, although the log is complete', async () => {
    await dev('kill', [3], 'both');
    await putServer(3, 'empty');
    rmSync(dataDir(3), { recursive: true });
    await dev('start', [3], 'both');
    await expectMembers();
  });

  it('keeps out a server with an empty database and other data, and copies nothing from it', async () => {
    await dev('kill', [3], 'both');
    await putServer(3, 'empty');
    rmSync(dataDir(3), { recursive: true });
    await dev('start', [3], 'postgres');
    await direct(3, 'CREATE DATABASE precious');
    await queryOnce(inDatabase(cluster.node(3).postgresUri, 'precious'), 'CREATE TABLE t ()');
    await dev('start', [3], 'proxy');
    await expectOut(3, 'neither founded');
    await expect(queryOnce(cluster.node(3).uri, 'SELECT')).rejects.toMatchObject({ code: '57P03' });
    await expect(pgmm(3, 'backup', '--to', join(cluster.dir, 'backup'))).rejects.toThrow('is not node 3');
    await pgmm(2, 'reclone', '--from', '3', '--force');
    expect((await waitForFinding(cluster, 2, 'copy-blocked')).explanation).toContain('not a reachable member');
    rmSync(join(dataDir(2), 'reclone-request'));
    await pgmm(3, 'reclone', '--wait');
    await expectMembers();
  });

  it("keeps out a new server with a member's dump, and does not adopt it", async () => {
    const dump = await dumpOf(3);
    await dev('kill', [3], 'both');
    await putServer(3, 'empty');
    await dev('start', [3], 'postgres');
    await load(3, dump);
    expect(await direct(3, 'SELECT FROM old')).toHaveLength(1000);
    await expect(pgmm(3, 'adopt')).rejects.toThrow('loaded from a dump');
    rmSync(dataDir(3), { recursive: true });
    await expect(pgmm(3, 'adopt', '--lost-log')).rejects.toThrow('loaded from a dump');
    await dev('start', [3], 'proxy');
    await expectOut(3, 'neither founded');
    await pgmm(3, 'reclone', '--wait');
    await expectMembers();
  });

  it("keeps out a member's server whose database was replaced by an older copy of it", async () => {
    const template = inDatabase(cluster.node(3).postgresUri, 'template1');
    await dev('kill', [3], 'proxy');
    await waitFor('the database is copied', () => queryOnce(template, 'CREATE DATABASE older TEMPLATE postgres'));
    await dev('start', [3], 'proxy');
    await expectMembers();
    await dev('kill', [3], 'proxy');
    await waitFor('the database is dropped', () => queryOnce(template, 'DROP DATABASE postgres (FORCE)'));
    await queryOnce(template, 'ALTER DATABASE older RENAME TO postgres');
    expect(await direct(3, 'SELECT node FROM multimaster.membership')).toEqual([{ node: 3 }]);
    await dev('start', [3], 'proxy');
    await expectOut(3, 'was created again');
    await pgmm(3, 'reclone', '--wait');
    await expectMembers();
  });

  it('keeps out the server of another cluster of the same name, however often it is adopted', async () => {
    await dev('kill', [3], 'both');
    await putServer(3, 'former');
    await dev('start', [3], 'postgres');
    await pgmm(3, 'adopt');
    await dev('start', [3], 'proxy');
    await expectOut(3, 'another cluster of the same name');
    await expect(pgmm(3, 'backup', '--to', join(cluster.dir, 'backup'))).rejects.toThrow('has not confirmed');
    await expectCopyAfterNewLog();
  });

  it('refuses a whole node of another cluster of the same name, until it has a copy', async () => {
    await dev('kill', [3], 'both');
    await putServer(3, 'former');
    await copyDirectory(saved('former-log'), dataDir(3));
    await dev('start', [3], 'both');
    for (const [node, peer] of [
      [1, 3],
      [3, 1],
    ])
      await expect
        .poll(() => cluster.log(node, 'proxy'), { timeout: 60_000 })
        .toContain(`node ${peer} belongs to another cluster of the same name`);
    await waitFor('the others go on', () => queryOnce(cluster.node(1).uri, 'UPDATE old SET id = id WHERE id = 1'));
    expect(await isReady(cluster, 3)).toBe(false);
    await expectCopyAfterNewLog();
  });

  it("admits a node's own server after two losses of data_dir, without a copy", async () => {
    const before = copies(3);
    await dev('kill', [3], 'proxy');
    for (let loss = 0; loss < 2; loss++) {
      rmSync(dataDir(3), { recursive: true });
      await pgmm(3, 'adopt', '--lost-log');
    }
    await dev('start', [3], 'proxy');
    await expectMembers();
    expect(copies(3)).toBe(before);
  });

  it('admits no founder while their data differs, until an operator chooses', async () => {
    await foundAgain(() => direct(2, 'UPDATE old SET id = 0 WHERE id = 500'));
    for (const node of NODES) await expectOut(node, 'the data differs between nodes 1, 3 and node 2');
    await pgmm(2, 'reclone', '--wait', '--force');
    await expectMembers();
    expect(await direct(2, 'SELECT FROM old WHERE id = 0')).toEqual([]);
  });

  it('does not let two empty founders outvote one with data', async () => {
    await foundAgain(async () => {
      await dev('kill', [1, 2], 'postgres');
      for (const node of [1, 2]) await putServer(node, 'empty');
      await dev('start', [1, 2], 'postgres');
    });
    await expectMembers();
  });
});
