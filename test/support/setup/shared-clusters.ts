import { WITH_WORKERS, startCluster, FEW_CLIENTS } from '../cluster.ts';
import { share, SHARED_CLUSTERS } from '../shared-cluster.ts';
import { createExtensions } from '../extensions.ts';
import { queryOnce, inDatabase } from '../query-once.ts';

/** Starts the clusters that the files of test/quick share. */
export async function setup(): Promise<() => Promise<void>> {
  const serverSettings = [...FEW_CLIENTS.serverSettings, 'fsync = off'];
  const start = async () =>
    (
      await startCluster({ ...WITH_WORKERS, ...FEW_CLIENTS, serverSettings, asSuperuser: true, withTemplate: true })
    ).ready();
  const clusters = await Promise.all(Array.from({ length: SHARED_CLUSTERS }, start));
  for (const cluster of clusters) {
    await queryOnce(inDatabase(cluster.node(1).uri, 'template1'), createExtensions());
    share(cluster.dir);
  }
  process.env['PGMM_TEST_SHARED_CLUSTERS'] = JSON.stringify(clusters.map(({ dir }) => dir));
  return async () => {
    await Promise.all(clusters.map((cluster) => cluster.stop()));
  };
}
