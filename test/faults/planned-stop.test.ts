import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { STOP_GRACE_MS } from '../../src/cli/dev/proxy-process.ts';
import { STOP_LIMIT } from '../../src/cli/run.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 90_000 };

/**
 * With these settings no node is excluded by a timeout, so writes continue only if a stopping node announces its
 * departure.
 */
const NO_TIMEOUTS = { heartbeat: { timeout: '10min' }, member: { vote_timeout: '10min' } };

describe('a proxy that is stopped on purpose', () => {
  let cluster: TestCluster;
  let next = 0;

  beforeAll(async () => {
    cluster = await (await startCluster({ defaultTimers: true, relays: false, settings: NO_TIMEOUTS })).ready();
    await write(1, 'CREATE TABLE t (id int PRIMARY KEY)');
  });
  afterAll(() => cluster.stop());

  async function write(node: number, sql = `INSERT INTO t VALUES (${++next})`): Promise<void> {
    const client = await openClient({ connectionString: cluster.node(node).uri, query_timeout: 30_000 });
    try {
      await client.query(sql);
    } finally {
      await client.end();
    }
  }

  async function leader(): Promise<number> {
    const status = await fetch(new URL('/status', cluster.node(1).metrics));
    return ((await status.json()) as ClusterStatus).leader ?? 0;
  }

  async function stop(node: number): Promise<void> {
    const { proxy } = cluster.node(node).pids;
    process.kill(proxy!, 'SIGTERM');
    const hasEnded = async () => (await cluster.status()).nodes.find(({ id }) => id === node)?.proxy === 'stopped';
    await waitFor(`the proxy of node ${node} ends`, hasEnded, PATIENCE);
  }

  async function back(node: number): Promise<void> {
    await cluster.dev('start', String(node), 'proxy');
    await waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);
  }

  it('requests its own exclusion, and delays no commit', async () => {
    const lead = await leader();
    const [stopped, other] = [1, 2, 3].filter((node) => node !== lead);
    await stop(stopped);
    expect(cluster.log(stopped, 'proxy')).toContain('this node is no longer a member');
    await write(other);
    await write(lead);
    await back(stopped);
    await write(stopped);
  });

  it('hands over its leadership of the decision log', async () => {
    const stopped = await leader();
    await stop(stopped);
    expect(cluster.log(stopped, 'proxy')).toMatch(/node \d is now the leader of the decision log/);
    for (const node of [1, 2, 3]) if (node !== stopped) await write(node);
    await back(stopped);
    await write(stopped);
  });

  it.each(['follower', 'leader'])('is not waited for when it is killed instead, as a %s', async (role) => {
    const lead = await leader();
    const killed = role === 'leader' ? lead : (lead % 3) + 1;
    await cluster.dev('kill', String(killed), 'proxy');
    for (const node of [1, 2, 3]) if (node !== killed) await write(node);
    expect(cluster.log((killed % 3) + 1, 'proxy')).toContain(`node ${killed} was excluded: its proxy has stopped`);
    await back(killed);
    await write(killed);
  });

  it('leaves and ends without waiting for a PostgreSQL that does not answer', async () => {
    const lead = await leader();
    const [stopped] = [1, 2, 3].filter((node) => node !== lead);
    await cluster.dev('pause', String(stopped), 'postgres');
    const before = cluster.log(stopped, 'proxy').length;
    await stop(stopped);
    // Nothing has killed the proxy, and PostgreSQL has not answered meanwhile.
    const { nodes } = await cluster.status();
    expect(nodes.find(({ id }) => id === stopped)).toMatchObject({ proxy: 'stopped', postgres: 'paused' });
    expect(cluster.log(stopped, 'proxy').slice(before)).toContain('this node is no longer a member');
    // The proxy abandons its shutdown before a supervisor would kill it.
    expect(STOP_LIMIT).toBeLessThan(STOP_GRACE_MS);
    await write(lead);
    await cluster.dev('resume', String(stopped), 'postgres');
    await back(stopped);
    await write(stopped);
  });

  it('stops without being excluded if too few members would remain', async () => {
    await stop(3);
    await stop(2);
    expect(cluster.log(2, 'proxy')).toContain('stopping as a member');
    await back(2);
    await write(1);
    await back(3);
    await write(3);
  });
});
