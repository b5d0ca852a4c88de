import { describe } from 'vitest';
import { scenarioSuite } from './scenarios/suite.ts';
import { FEW_CLIENTS, startCluster, WITH_WORKERS } from '../support/cluster.ts';
import { createExtensions } from '../support/extensions.ts';
import { queryOnce } from '../support/query-once.ts';

async function start() {
  const cluster = await (await startCluster({ ...WITH_WORKERS, ...FEW_CLIENTS, asSuperuser: true })).ready();
  await queryOnce(cluster.node(1).uri, createExtensions());
  return cluster;
}

describe('transactions on two nodes end as on one server, without the write lease', () => {
  scenarioSuite(start, false);
});
