import type { TestCluster } from './cluster.ts';
import { isReady } from './ready.ts';
import { waitFor } from './wait-for.ts';

/** Part of the log message of a node that cannot use its new committers yet. */
const STRICT_FOR_NOW = 'this node commits in the order';

const timesLogged = (cluster: TestCluster, node: number): number =>
  cluster.log(node, 'proxy').split(STRICT_FOR_NOW).length - 1;

/** Restarts a node's proxy. Returns true if the proxy then uses the configured committers. */
export async function restartProxy(cluster: TestCluster, node: number): Promise<boolean> {
  const before = timesLogged(cluster, node);
  await cluster.dev('kill', String(node), 'proxy');
  await cluster.dev('start', String(node), 'proxy');
  await waitFor(`node ${node} is back`, () => isReady(cluster, node), { timeoutMs: 120_000 });
  return timesLogged(cluster, node) === before;
}

/**
 * Restarts the proxies of a new cluster until each uses its configured committers. A proxy cannot use them while a
 * transaction that began before their creation is in progress.
 */
export async function useCommitters(cluster: TestCluster, nodes: readonly number[]): Promise<void> {
  for (const node of nodes) if (timesLogged(cluster, node) > 0) while (!(await restartProxy(cluster, node)));
}
