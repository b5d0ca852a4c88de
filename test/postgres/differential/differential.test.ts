import { describe, expect, it } from 'vitest';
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
