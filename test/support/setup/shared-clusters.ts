import { PATIENT_WITH_WORKERS, startCluster } from '../cluster.ts';
import { share, SHARED_CLUSTERS } from '../shared-cluster.ts';

/** Starts the clusters that the files of test/quick share. */
export async function setup(): Promise<() => Promise<void>> {
  const start = async () => (await startCluster({ ...PATIENT_WITH_WORKERS, asSuperuser: true })).ready();
  const clusters = await Promise.all(Array.from({ length: SHARED_CLUSTERS }, start));
  for (const { dir } of clusters) share(dir);
  process.env['PGMM_TEST_SHARED_CLUSTERS'] = JSON.stringify(clusters.map(({ dir }) => dir));
  return async () => {
    await Promise.all(clusters.map((cluster) => cluster.stop()));
  };
}
