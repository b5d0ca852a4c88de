import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { NO_LEADER } from '../../src/commit/core/reports.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { WriteProbe } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';

const NODES = [1, 2, 3];

describe('a node that receives messages but cannot send any', () => {
  let cluster: TestCluster;
  let probe: WriteProbe;

  beforeAll(async () => {
    cluster = await (await startCluster({ defaultTimers: true })).ready();
    probe = await WriteProbe.create(cluster);
  });
  afterAll(() => cluster.stop());

  async function leader(): Promise<ClusterStatus['leader']> {
    const response = await fetch(new URL('/status', cluster.node(1).metrics));
    return ((await response.json()) as ClusterStatus).leader;
  }

  // The next leader waits for an answer to its first entry, so it never sends the entry that excludes this node.
  it('refuses writes although it does not learn of its exclusion', async () => {
    const mute = await waitFor('a leader', leader);
    const others = NODES.filter((node) => node !== mute);
    await cluster.dev('partition', String(mute), others.join(), '--one-way');
    await waitFor('the other nodes commit without it', () => probe.commitOn(others));

    await waitFor('its health check reports no leader', async () => {
      const response = await fetch(new URL('/readyz', cluster.node(mute).metrics));
      return (await response.text()).includes(NO_LEADER) && response.status === 503;
    });
    await expect(probe.commitOn([mute])).rejects.toMatchObject({
      code: '57P03',
      detail: `Node ${mute}: ${NO_LEADER}`,
    });

    await cluster.dev('heal');
    await waitFor('all nodes commit', () => probe.commitOn(NODES));
  });
});
