import type { TestCluster } from './cluster.ts';
import { openClient } from './clients.ts';

/**
 * Pauses the backends whose `pid` the query returns, runs `work`, and resumes them. The server's other backends keep
 * running.
 */
async function withStopped(
  cluster: TestCluster,
  node: number,
  query: string,
  work: () => Promise<unknown>,
): Promise<void> {
  const direct = await openClient(cluster.node(node).postgresUri);
  const { rows } = await direct.query<{ pid: number }>(query);
  await direct.end();
  if (rows.length === 0) throw new Error(`no backend is to be stopped by ${query}`);
  for (const { pid } of rows) process.kill(pid, 'SIGSTOP');
  try {
    await work();
  } finally {
    for (const { pid } of rows) process.kill(pid, 'SIGCONT');
  }
}

/** Runs `work` while the backends of a node's committer are paused. */
export const withoutCommits = (cluster: TestCluster, node: number, work: () => Promise<unknown>): Promise<void> =>
  withStopped(cluster, node, `SELECT pid FROM pg_stat_activity WHERE application_name = 'pgmm committer'`, work);

/** Runs `work` while a node's WAL senders are paused. */
export const withoutDecoding = (cluster: TestCluster, node: number, work: () => Promise<unknown>): Promise<void> =>
  withStopped(cluster, node, 'SELECT pid FROM pg_stat_replication', work);
