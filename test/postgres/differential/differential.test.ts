import { describe, expect, it, onTestFinished } from 'vitest';
import { throughRouter } from '../../differential/routed.ts';
import { search } from '../../differential/search.ts';
import { prepareTargets } from '../../differential/target.ts';
import { startCluster, AUDIT_ALL } from '../../support/cluster.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';
import { RUN_SEED } from '../../support/seed.ts';

const PROGRAMS = 20;
/** Skips the first seeds, which cases.test.ts covers. */
const FIRST_SEED = RUN_SEED + PROGRAMS;

describe.each(BOTH_VERSIONS.map((version, at) => ({ ...version, firstSeed: FIRST_SEED + at * PROGRAMS })))(
  'a cluster and one server of $name',
  ({ postgresBin, firstSeed }) => {
    it(`agree on the programs from seed ${firstSeed} on`, { timeout: 600_000 }, async () => {
      const [plain, cluster] = await Promise.all([
        startPostgres({ bin: postgresBin }),
        startCluster({ asSuperuser: true, relays: false, env: AUDIT_ALL, postgresBin }),
      ]);
      try {
        const findings: string[] = [];
        const report = (one: string): number => findings.push(one);
        const targets = await prepareTargets(plain, await cluster.ready());
        await search(targets, { firstSeed, continues: (done) => done < PROGRAMS, shown: 1, report });
        expect(findings).toEqual([]);
      } finally {
        await Promise.all([plain.stop(), cluster.stop()]);
      }
    });
  },
);

it(
  `a router that moves and cuts the programs from seed ${RUN_SEED} on changes no answer`,
  { timeout: 600_000 },
  async () => {
    const [plain, cluster] = await Promise.all([startPostgres(), startCluster({ asSuperuser: true, relays: false })]);
    onTestFinished(async () => {
      await Promise.all([plain.stop(), cluster.stop()]);
    });
    const [expected, direct] = await prepareTargets(plain, await cluster.ready());
    const routed = await throughRouter(cluster, direct);
    onTestFinished(() => routed.stop());
    const findings: string[] = [];
    const report = (one: string): number => findings.push(one);
    await search([expected, routed], { firstSeed: RUN_SEED, continues: (done) => done < PROGRAMS, shown: 1, report });
    const [planned, idle, repeated] = await routed.moves();
    expect(findings).toEqual([]);
    expect(Math.min(planned, idle, repeated)).toBeGreaterThan(0);
  },
);
