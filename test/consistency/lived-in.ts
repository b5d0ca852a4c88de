import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { LIVED_IN_ACTIONS, prepareLivedInTargets } from '../differential/lived-in.ts';
import { search } from '../differential/search.ts';
import { LivedInCluster, NODES } from '../support/lived-in/cluster.ts';
import { startPostgres } from '../support/postgres.ts';
import { queryOnce } from '../support/query-once.ts';
import { numberFrom, RUN_SEED as seed } from '../support/seed.ts';
import { waitFor } from '../support/wait-for.ts';
import { mixedApplication, unexplained } from './mixed.ts';
import { runWorkloads } from './run.ts';

const SECONDS = numberFrom('PGMM_CONSISTENCY_SECONDS', 4);
const PROGRAMS = 3 * SECONDS;
/** No node fails here, but on a loaded machine a commit can wait long behind the large transactions. */
const SETTINGS = { commit: { decision_timeout: '120s' } };

/** Declares the tests of a lived-in cluster. PGMM_LIVED_IN_MAIN runs them on the dist/main.js of another build. */
export function testLivedIn(postgresBin: string): void {
  let servers: LivedInCluster;

  beforeAll(async () => {
    const main = process.env['PGMM_LIVED_IN_MAIN'];
    servers = await LivedInCluster.start({ postgresBin, main, relays: false, settings: SETTINGS });
  });
  afterAll(() => servers.stop());

  it('begins before the wraparound of each counter', async () => {
    expect(await servers.wrappedCounters()).toEqual([]);
  });

  it.each(['READ COMMITTED', 'REPEATABLE READ'] as const)(
    `is consistent across the wraparound in %s, seed ${seed}`,
    async (level) => {
      const during = async (): Promise<void> => {
        const allWrapped = async (): Promise<boolean> => (await servers.wrappedCounters()).length === 3;
        await waitFor('the counters wrap around', allWrapped, { everyMs: 2000 });
      };
      const options = { level, seed, seconds: SECONDS, sessions: NODES.length, during };
      const results = await runWorkloads(servers.target(), mixedApplication(servers.busy, 200), options);
      for (const { line } of results) console.log(line);
      expect(results.flatMap(({ forbidden }) => forbidden)).toEqual([]);
      expect(results.flatMap(({ failures }) => unexplained(failures, false))).toEqual([]);
      expect(results.filter(({ transactions }) => transactions === 0)).toEqual([]);
    },
  );

  it(`agrees with one server on the programs from seed ${seed} on`, async () => {
    const plain = await startPostgres({ bin: postgresBin });
    onTestFinished(() => plain.stop());
    const findings: string[] = [];
    await search(await prepareLivedInTargets(plain, servers), {
      firstSeed: seed,
      continues: (done) => done < PROGRAMS,
      also: LIVED_IN_ACTIONS,
      shown: 1,
      report: (one) => findings.push(one),
    });
    expect(findings).toEqual([]);
  });

  it('ends with equal nodes, after streaming, autovacuum and writes to the other database on each', async () => {
    expect(await servers.differences()).toEqual([]);
    for (const { node, transactions, failures } of servers.busy.sessions) {
      expect(transactions).toBeGreaterThan(0);
      expect(unexplained(failures, false)).toEqual([]);
      const activity = `SELECT (SELECT sum(stream_txns) > 0 FROM pg_stat_replication_slots) AS streamed,
        (SELECT sum(autovacuum_count) > 0 FROM pg_stat_all_tables) AS vacuumed`;
      const { postgresUri } = servers.cluster.node(node);
      await expect.poll(() => queryOnce(postgresUri, activity)).toEqual([{ streamed: true, vacuumed: true }]);
    }
  });
}
