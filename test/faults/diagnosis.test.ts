import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { diagnose } from '../../src/admin/diagnosis/diagnose.ts';
import { checkDiagnosis } from '../../src/cli/check/diagnosis.ts';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { askStatus } from '../../src/cli/status/ask.ts';
import { examineProxy } from '../../src/cli/status/proxy-down.ts';
import { loadConfig } from '../../src/config/load.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { waitForFinding } from '../support/findings.ts';
import { queryOnce } from '../support/query-once.ts';
import { useUpConnections } from '../support/used-up.ts';

const PATIENCE = { timeout: 60_000, interval: 250 };

describe('the facts of the diagnosis', () => {
  let cluster: TestCluster;
  let files: ReturnType<PlaygroundDirectory['node']>;

  beforeAll(async () => {
    cluster = await startCluster({
      defaultTimers: true,
      relays: false,
      asSuperuser: true,
      settings: { session: { max_connections: 3 } },
      serverSettings: ['max_connections = 60'],
    });
    files = new PlaygroundDirectory(cluster.dir).node(3);
  });
  beforeEach(async () => {
    await cluster.ready();
  });
  afterAll(() => cluster.stop());

  async function whileStopped(work: () => unknown): Promise<void> {
    await cluster.dev('kill', '3', 'proxy');
    await work();
    await cluster.dev('start', '3', 'proxy');
  }

  it('include used-up connections', async () => {
    const freeProxy = await useUpConnections(cluster.node(1).uri);
    await waitForFinding(cluster, 1, 'proxy-connections');
    const freeServer = await useUpConnections(cluster.node(1).postgresUri);
    await waitForFinding(cluster, 1, 'postgres-connections');
    const metrics = await (await fetch(cluster.node(1).metrics)).text();
    await Promise.all([freeProxy(), freeServer()]);
    expect(metrics).toContain('pgmm_finding{code="postgres-connections",severity="warning"} 1');
  });

  it('do not count hung proxies, whose links stay open', async () => {
    for (const node of ['1', '2']) await cluster.dev('pause', node, 'proxy');
    await waitForFinding(cluster, 3, 'majority-lost');
    expect(await askStatus(cluster.node(3).metrics)).toMatchObject({ headcount: '1 of 3 nodes' });
    for (const node of ['1', '2']) await cluster.dev('resume', node, 'proxy');
  });

  it('show a wrong secret to both sides and to clients', async () => {
    const text = readFileSync(files.config, 'utf8');
    await whileStopped(() => writeFileSync(files.config, text.replace('secret: ', 'secret: wrong')));
    await expect.poll(async () => (await waitForFinding(cluster, 1, 'wrong-secret')).nodes, PATIENCE).toEqual([3]);
    await expect
      .poll(() => queryOnce(cluster.node(3).uri, 'CREATE TABLE t ()').catch((error: unknown) => error), PATIENCE)
      .toHaveProperty('hint', expect.stringContaining('Node 3 has a different cluster.secret than nodes 1, 2.'));
    await whileStopped(() => writeFileSync(files.config, text));
  });

  it('include a damaged log while the proxy is down', async () => {
    await whileStopped(async () => {
      const config = loadConfig(files.config);
      expect(await checkDiagnosis(config, files.config)).toMatchObject([{ status: 'ok' }]);
      const segment = join(files.proxyData, 'raft', 'log-0000000001');
      const intact = readFileSync(segment);
      writeFileSync(segment, intact.with(100, intact[100] ^ 4));
      expect(diagnose(await examineProxy(config, files.config))).toMatchObject([{ code: 'log-damaged' }]);
      expect(await checkDiagnosis(config, files.config)).toMatchObject([{ name: 'log-damaged', status: 'failed' }]);
      writeFileSync(segment, intact);
    });
  });

  it('include a misplaced data_dir, which can be put back after a start without it', async () => {
    const aside = join(files.dir, 'aside');
    renameSync(files.proxyData, aside);
    await waitForFinding(cluster, 3, 'data-dir-missing');
    await whileStopped(() => undefined);
    const { headline } = await waitForFinding(cluster, 3, 'log-lost');
    await expect.poll(() => waitForFinding(cluster, 1, 'peer-problem'), PATIENCE).toMatchObject({ headline });
    await whileStopped(() => {
      rmSync(files.proxyData, { recursive: true });
      renameSync(aside, files.proxyData);
    });
    await cluster.ready();
  });
});
