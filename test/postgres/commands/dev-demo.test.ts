import { expect, it, onTestFinished } from 'vitest';
import { startCluster, type ClusterOptions } from '../../support/cluster.ts';
import { waitFor } from '../../support/wait-for.ts';
import { blocksOf } from '../../unit/docs/pages.ts';

async function demonstrate(options: ClusterOptions) {
  const cluster = await startCluster({ demo: true, asSuperuser: true, ...options });
  onTestFinished(() => cluster.stop());
  await waitFor('the demonstration ends', () => cluster.hasEnded || cluster.output.includes('Stop with Ctrl-C'));
  return cluster;
}

const withoutTimes = (text: string): string => text.replaceAll(/\(\d+ ms\)/g, '');

it('prints what the README shows, and keeps running', async () => {
  const cluster = await demonstrate({ relays: false });
  const shown = blocksOf('README.md', 'text').find((block) => block.includes('pgmm_demo'))!;
  expect(withoutTimes(cluster.output)).toContain(withoutTimes(shown));
  expect(cluster.hasEnded).toBe(false);
  expect(await cluster.end()).toBe(0);
});

it('is refused with fewer than three nodes', async () => {
  const cluster = await demonstrate({ nodes: 1, stub: true });
  expect(cluster.output).toContain('--demo needs three nodes that accept writes, but there are 1');
  expect(await cluster.end()).toBe(1);
});
