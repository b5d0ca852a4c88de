import { afterAll, beforeAll, expect, it } from 'vitest';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { seedFrom } from '../../support/seed.ts';
import { withoutLease, type RunningCluster } from '../../support/running-cluster.ts';
import { SECTIONS } from './all.ts';
import { Possible } from './possible.ts';
import { allOrders, someOf } from './orders.ts';
import { COMMITTED } from './run-order.ts';
import { LEVELS, type Level, type Scenario } from './scenario.ts';
import { stepCounts, Target, type Outcome } from './target.ts';

/**
 * PGMM_SCENARIO_ORDERS is the number of interleavings that run on the cluster, or `all`. PGMM_SCENARIO_SEED selects
 * them.
 */
const ORDERS = process.env['PGMM_SCENARIO_ORDERS'] ?? '2';
const SEED = seedFrom('PGMM_SCENARIO_SEED');
const COUNT = ORDERS === 'all' ? Infinity : Number(ORDERS);

const CASES = SECTIONS.flatMap(({ title, scenarios }) =>
  scenarios.flatMap((scenario) => LEVELS.map((level) => ({ title, scenario, level, name: scenario.conflict }))),
);

/**
 * Runs every scenario on a cluster and on one server, and compares the outcomes. The run with the lease also checks
 * what the manual says of one server, and the run without it what the manual says of the cluster.
 */
export function scenarioSuite(start: () => Promise<RunningCluster>, usesLease: boolean): void {
  let cluster: RunningCluster;
  let server: TestPostgres;
  let one: Target;
  let three: Target;
  let prepared: Scenario | undefined;

  beforeAll(async () => {
    cluster = await start();
    server = await startPostgres({ settings: { deadlock_timeout: '50ms', fsync: 'off' } });
    one = await Target.connect([{ uri: server.uri(), postgresUri: server.uri() }]);
    const nodes = [1, 2, 3].map((node) => cluster.node(node));
    three = await Target.connect(usesLease ? nodes : nodes.map((node) => ({ ...node, uri: withoutLease(node.uri) })));
  });

  afterAll(async () => {
    await one.end();
    await three.end();
    await cluster.stop();
    await server.stop();
  });

  /**
   * Collects the outcomes of the interleavings on one server, until they suffice. Subsets of the sessions run too,
   * because a transaction that loses a conflict on the cluster has no effect.
   */
  async function possible(scenario: Scenario, level: Level, suffices: (found: Possible) => boolean): Promise<Possible> {
    const result = new Possible();
    const counts = stepCounts(scenario);
    for (const who of subsets(counts.length)) {
      const some = { ...scenario, sessions: who.map((i) => scenario.sessions[i]) };
      for (const order of allOrders(stepCounts(some)))
        result.addWithout(await one.run(some, level, order), who, counts.length);
    }
    const all = allOrders(counts);
    // The cluster's orders come first, as they most likely give its outcomes.
    for (const order of new Set([...someOf(all, COUNT, SEED), ...all]))
      if (!suffices(result)) result.add(await one.run(scenario, level, order));
    return result;
  }

  async function onCluster(scenario: Scenario, level: Level, orders: readonly number[][]): Promise<Outcome[]> {
    const outcomes: Outcome[] = [];
    for (const order of orders) outcomes.push(await three.run(scenario, level, order));
    return outcomes;
  }

  it.each(CASES)('$title: $name, in $level', { timeout: 1_200_000 }, async ({ scenario, level }) => {
    if (prepared !== scenario) await Promise.all([one.prepare(scenario), three.prepare(scenario)]);
    prepared = scenario;
    const orders = someOf(allOrders(stepCounts(scenario)), COUNT, SEED);
    const outcomes = await onCluster(scenario, level, orders);
    const explainsAll = (found: Possible): boolean => outcomes.every((outcome) => found.verdict(outcome) === undefined);
    const could = await possible(scenario, level, (found) => !usesLease && explainsAll(found));
    const wrong = outcomes.flatMap((outcome, i) => {
      const verdict = could.verdict(outcome);
      return verdict === undefined ? [] : [`${orders[i].join('')}: ${verdict}`];
    });
    expect(wrong).toEqual([]);

    const { server: stated, cluster: statedOfCluster } = scenario;
    if (usesLease) {
      expect(could.waited).toBe(/waits|deadlock/.test(stated.text));
      expect(stated.errors[level]).toEqual(expect.arrayContaining([...could.codes]));
      // Some listed SQLSTATEs may not occur, because RESTRICT has its own only from PostgreSQL 18 on.
      expect(could.codes.size > 0).toBe(stated.errors[level].length > 0);
      return;
    }
    const codes = outcomes.flatMap(({ ends }) => ends.map(({ end }) => end)).filter((end) => end !== COMMITTED);
    expect(statedOfCluster.errors[level]).toEqual(expect.arrayContaining(codes));
  });
}

/** Returns all non-empty proper subsets of the sessions. */
function subsets(sessions: number): number[][] {
  const all = Array.from({ length: 2 ** sessions }, (_, mask) =>
    Array.from({ length: sessions }, (_, i) => i).filter((i) => (mask & (1 << i)) !== 0),
  );
  return all.filter((who) => who.length > 0 && who.length < sessions);
}
