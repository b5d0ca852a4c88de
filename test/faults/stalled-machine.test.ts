import { beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { useCluster } from '../support/fixture.ts';
import { later } from './nemesis.ts';

const NODES = [1, 2];
const HEARTBEAT_TIMEOUT_MS = 4000;

describe('two nodes whose machine stalls for longer than heartbeat.timeout', () => {
  const c = useCluster({
    defaultTimers: true,
    nodes: 2,
    settings: { heartbeat: { timeout: `${HEARTBEAT_TIMEOUT_MS}ms` } },
  });
  beforeAll(async () => {
    await c.run('CREATE TABLE t (id int PRIMARY KEY)');
  });

  const epochs = (): Promise<unknown[]> =>
    Promise.all(
      NODES.map(async (node) => {
        const response = await fetch(new URL('/status', c.cluster.node(node).metrics));
        return ((await response.json()) as ClusterStatus).nodes.map(({ epoch }) => epoch);
      }),
    );

  it('stay members, and commit what their clients sent in the meantime', async () => {
    const before = await epochs();
    const proxies = NODES.map((node) => c.cluster.node(node).pids.proxy!);
    for (const pid of proxies) process.kill(pid, 'SIGSTOP');
    const inserts = Promise.all(NODES.map((node) => c.on(node, `INSERT INTO t VALUES (${node})`)));
    // This sleep is the injected fault: the proxies stall for longer than the heartbeat timeout.
    await later(HEARTBEAT_TIMEOUT_MS + 500);
    for (const pid of proxies) process.kill(pid, 'SIGCONT');
    await inserts;
    expect(await c.rows('SELECT id FROM t ORDER BY id')).toEqual([['1'], ['2']]);
    expect(await epochs()).toEqual(before);
  });
});
