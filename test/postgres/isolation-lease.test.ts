import { describe } from 'vitest';
import { scenarioSuite } from '../consistency/scenarios/suite.ts';
import { startCluster } from '../support/cluster.ts';

/** Most steps of a scenario follow an idle transaction on another node, which the lease has to outwait. */
const SETTINGS = { lease: { patience: '100ms' }, heartbeat: { interval: '20ms' } };

describe('transactions on two nodes end as on one server, under the write lease', () => {
  scenarioSuite(
    async () => (await startCluster({ asSuperuser: true, relays: false, settings: SETTINGS })).ready(),
    true,
  );
});
