import { describe } from 'vitest';
import { scenarioSuite } from '../../consistency/scenarios/suite.ts';
import { startCluster } from '../../support/cluster.ts';

/** Shortens the lease's waits, because most steps of a scenario wait for an idle transaction on another node. */
const SETTINGS = { lease: { patience: '100ms' }, heartbeat: { interval: '20ms' } };

describe('transactions on two nodes end as on one server, under the write lease', () => {
  scenarioSuite(
    async () => (await startCluster({ asSuperuser: true, relays: false, settings: SETTINGS })).ready(),
    true,
  );
});
