import { startCluster } from '../cluster.ts';
import { SHARED_CLUSTERS } from '../shared-cluster.ts';

/** Starts the clusters that the files of test/quick share. Their sessions run in workers, as on four cores or more. */
export async function setup(): Promise<() => Promise<void>> {
  const start = async () =>
    (await startCluster({ asSuperuser: true, relays: false, env: { PGMM_AUTO_WORKERS: '2' } })).ready();
  const clusters = await Promise.all(Array.from({ length: SHARED_CLUSTERS }, start));
  process.env['PGMM_TEST_SHARED_CLUSTERS'] = JSON.stringify(clusters.map(({ dir }) => dir));
  return async () => {
    await Promise.all(clusters.map((cluster) => cluster.stop()));
  };
}
