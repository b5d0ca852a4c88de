import { afterAll, beforeAll, describe } from 'vitest';
import { leaseCases } from '../support/lease-cases.ts';
import { ReplayCluster } from '../support/replay-cluster.ts';
import type { SharedCluster } from '../support/shared-cluster.ts';

describe('the write lease, with workers', () => {
  let cluster: ReplayCluster<SharedCluster>;

  beforeAll(async () => {
    cluster = await ReplayCluster.shared();
  });
  afterAll(() => cluster.stop());

  leaseCases(() => cluster);
});
