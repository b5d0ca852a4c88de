import { copyFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { TestAuthority, type CertificateFiles } from '../support/certificates.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 90_000 };
const NODES = [1, 2, 3];
const nameOf = (node: number): string => `node${node}.test`;

describe('TLS between nodes', () => {
  let folder: string;
  let authority: TestAuthority;
  let cluster: TestCluster;
  const certificates = new Map<number, CertificateFiles>();
  let written = 0;

  beforeAll(async () => {
    folder = makeTempDir('peer-tls');
    authority = await TestAuthority.create(folder);
    for (const node of NODES) certificates.set(node, await authority.issue(nameOf(node)));
    for (const node of NODES) configure(node, 'require');
    cluster = await startCluster({ relays: false, settings: {}, env: { PGMM_TEST_NODES: folder } });
    await cluster.ready();
    await ask(1, 'CREATE TABLE t (id int PRIMARY KEY)');
  });
  afterAll(async () => {
    await cluster.stop();
    removeTempDir(folder);
  });

  async function ask(node: number, sql: string): Promise<unknown[]> {
    const client = await openClient({ connectionString: cluster.node(node).uri, query_timeout: 30_000 });
    try {
      return (await client.query<Record<string, unknown>>(sql)).rows;
    } finally {
      await client.end();
    }
  }

  const write = (node: number) => ask(node, `INSERT INTO t VALUES (${++written})`);

  async function links(node: number): Promise<ClusterStatus['links']> {
    const status = await fetch(new URL('/status', cluster.node(node).metrics));
    return ((await status.json()) as ClusterStatus).links;
  }

  const encrypted = (...ids: number[]) => ids.map((id) => ({ id, encrypted: true, problem: null }));

  function configure(node: number, mode: 'prefer' | 'require'): void {
    const { cert, key } = certificates.get(node)!;
    const tls = { mode, ca_file: authority.file, cert_file: cert, key_file: key };
    const nodes = NODES.map((id) => ({ certificate_name: nameOf(id) }));
    writeFileSync(join(folder, `${node}.json`), JSON.stringify({ peer_tls: tls, nodes }));
  }

  async function stop(node: number): Promise<void> {
    process.kill(cluster.node(node).pids.proxy!, 'SIGTERM');
    const hasEnded = async () => (await cluster.status()).nodes.find(({ id }) => id === node)?.proxy === 'stopped';
    await waitFor(`the proxy of node ${node} ends`, hasEnded, PATIENCE);
  }

  const isBack = (node: number) => waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);

  async function start(node: number): Promise<void> {
    await cluster.dev('start', String(node), 'proxy');
    await isBack(node);
  }

  it('lets a killed node rejoin and catch up', async () => {
    expect(await links(1)).toEqual(encrypted(2, 3));
    for (const node of NODES) await write(node);
    await cluster.dev('kill', '2');
    await waitFor('the others go on', () => write(1).then(() => true), PATIENCE);
    for (let i = 0; i < 20; i++) await write(i % 2 === 0 ? 1 : 3);
    await cluster.dev('start', '2');
    await isBack(2);
    await write(2);
    expect(await ask(2, 'SELECT count(*)::int AS n FROM t')).toEqual([{ n: written }]);
    expect(await links(2)).toEqual(encrypted(1, 3));
  });

  it('keeps out a node whose certificate has expired, until the file is replaced', async () => {
    const own = certificates.get(3)!;
    await stop(3);
    const expired = await authority.issue(nameOf(3), { file: 'expired', days: -1 });
    copyFileSync(expired.key, own.key);
    copyFileSync(expired.cert, own.cert);
    await cluster.dev('start', '3', 'proxy').catch(() => undefined);
    const reason = 'the certificate of node 3, or of its authority, has expired';
    await waitFor('node 1 says why', () => cluster.log(1, 'proxy').includes(`peer refused: ${reason}`), PATIENCE);
    await waitFor('node 3 is told', () => cluster.log(3, 'proxy').includes(`refused by node 1: ${reason}`), PATIENCE);
    await write(1);
    await write(2);
    expect(await links(1)).toEqual(encrypted(2));

    const renewed = await authority.issue(nameOf(3), { file: 'renewed' });
    copyFileSync(renewed.key, own.key);
    copyFileSync(renewed.cert, own.cert);
    await isBack(3);
    await write(3);
    expect(await links(3)).toEqual(encrypted(1, 2));
  });

  it('can be enabled node by node, while the others write', async () => {
    for (const node of NODES) {
      await stop(node);
      rmSync(join(folder, `${node}.json`));
    }
    await Promise.all(NODES.map(start));
    expect(await links(1)).toEqual(encrypted(2, 3));
    for (const mode of ['prefer', 'require'] as const)
      for (const node of NODES) {
        const others = NODES.filter((id) => id !== node);
        await stop(node);
        for (const other of others) await write(other);
        configure(node, mode);
        const began = start(node);
        for (const other of others) await write(other);
        await began;
        for (const id of NODES) await write(id);
      }
    expect(await links(1)).toEqual(encrypted(2, 3));
    expect(await links(2)).toEqual(encrypted(1, 3));
    expect(await links(3)).toEqual(encrypted(1, 2));
    for (const node of NODES) expect(await ask(node, 'SELECT count(*)::int AS n FROM t')).toEqual([{ n: written }]);
  });
});
