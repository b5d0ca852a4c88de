import { describe } from 'vitest';
import { scenarioSuite } from '../consistency/scenarios/suite.ts';
import { SharedCluster } from '../support/shared-cluster.ts';

describe('transactions on two nodes end as on one server, without the write lease', () => {
  scenarioSuite(() => SharedCluster.createDatabase({ asSuperuser: true }), false);
});
