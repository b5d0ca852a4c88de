import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { runWorkload } from '../consistency/run.ts';
import { listAppend } from '../consistency/workloads/list-append.ts';
import { RUN_SEED } from '../support/seed.ts';
import { SharedCluster } from '../support/shared-cluster.ts';

/** One workload of test/consistency/workloads.test.ts, with workers. */
describe(`transactions that append to lists on three nodes, seed ${RUN_SEED}`, () => {
  let cluster: SharedCluster;
  beforeAll(async () => {
    cluster = await SharedCluster.createDatabase();
  });
  afterAll(() => cluster.stop());

  it.each(['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE'] as const)('show no anomaly in %s', async (level) => {
    const uris = () => [1, 2, 3].map((node) => cluster.node(node).uri);
    const target = { name: 'cluster', uris, reportsOutcomes: true, order: 'strict' } as const;
    const result = await runWorkload(target, listAppend('strict'), { level, seed: RUN_SEED, seconds: 3 });
    expect(result.forbidden).toEqual([]);
    expect(result.transactions).toBeGreaterThan(0);
  });
});
