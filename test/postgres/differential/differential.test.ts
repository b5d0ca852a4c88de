import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ACTIONS, log } from '../../differential/features.ts';
import { countingHeadStarts } from '../../differential/head-starts.ts';
import { throughRouter } from '../../differential/routed.ts';
import { search } from '../../differential/search.ts';
import { prepareTargets } from '../../differential/target.ts';
import { openClient } from '../../support/clients.ts';
import { startCluster, AUDIT_ALL } from '../../support/cluster.ts';
import { FLUSH } from '../../support/head-starts.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';
import { RUN_SEED } from '../../support/seed.ts';
import { startWriters } from '../../support/writers.ts';

const PROGRAMS = 20;
/** Skips the first seeds, which cases.test.ts covers. */
const FIRST_SEED = RUN_SEED + PROGRAMS;

describe.each(BOTH_VERSIONS.map((version, at) => ({ ...version, firstSeed: FIRST_SEED + at * PROGRAMS })))(
  'a cluster and one server of $name',
  ({ postgresBin, firstSeed }) => {
    it(`agree on the programs from seed ${firstSeed} on`, async () => {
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

/** Writes a row, and pauses within the same statement, so that even an autocommit transaction is replayed early. */
const writeAndPause = (n: number): string =>
  log(`${n} FROM generate_series(1, 2) i WHERE i = 1 OR pg_sleep(0.2 + 0 * i) IS NULL`);

/** A schema change ends a head start, so it follows one. Few of the actions change the schema. */
const PAUSING_ACTIONS = ACTIONS.filter(({ feature }) => !/temporary|jobs|discard/.test(feature)).map((action) => ({
  ...action,
  feature: 'pausing',
  statements: (n: number) =>
    action.feature === 'schema'
      ? [writeAndPause(n), ...action.statements(n)]
      : [...action.statements(n), writeAndPause(n)],
}));

it(`head starts from the first byte change no answer, from seed ${RUN_SEED} on`, async () => {
  const [plain, cluster] = await Promise.all([
    startPostgres(),
    startCluster({
      asSuperuser: true,
      relays: false,
      env: { PGMM_HEAD_START_FROM: '1', PGMM_AUTO_WORKERS: '0' },
      // PostgreSQL streams each change as soon as it is flushed.
      serverSettings: ['debug_logical_replication_streaming = immediate'],
    }),
  ]);
  onTestFinished(async () => {
    await Promise.all([plain.stop(), cluster.stop()]);
  });
  const [expected, direct] = await prepareTargets(plain, await cluster.ready());
  const counted = countingHeadStarts(cluster, direct);
  // The decoders read only flushed WAL.
  const servers = await Promise.all(direct.servers.map((uri) => openClient(uri)));
  const flushers = startWriters(servers, (server) => server.query(FLUSH), { pause: () => sleep(20) });
  const findings: string[] = [];
  await search([expected, counted], {
    firstSeed: RUN_SEED,
    continues: (done) => done < PROGRAMS,
    without: ACTIONS.map(({ feature }) => feature),
    also: PAUSING_ACTIONS,
    shown: 1,
    report: (one) => findings.push(one),
  });
  await flushers.stop();
  expect(findings).toEqual([]);
  const { replays, used } = counted.totals;
  expect(replays).toBeGreaterThan(PROGRAMS);
  expect(used / replays).toBeGreaterThan(0.5);
});

it(`a router that moves and cuts the programs from seed ${RUN_SEED} on changes no answer`, async () => {
  const [plain, cluster] = await Promise.all([startPostgres(), startCluster({ asSuperuser: true, relays: false })]);
  onTestFinished(async () => {
    await Promise.all([plain.stop(), cluster.stop()]);
  });
  const [expected, direct] = await prepareTargets(plain, await cluster.ready());
  for (const repeats of ['unlocked', 'writes'] as const) {
    const routed = await throughRouter(cluster, direct, repeats);
    try {
      const findings: string[] = [];
      const report = (one: string): number => findings.push(one);
      const continues = (done: number): boolean => done < PROGRAMS;
      await search([expected, routed], { firstSeed: RUN_SEED, continues, shown: 1, report });
      const [planned, idle, repeated] = await routed.moves();
      expect({ repeats, findings }).toEqual({ repeats, findings: [] });
      expect(Math.min(planned, idle, repeated)).toBeGreaterThan(0);
    } finally {
      await routed.stop();
    }
  }
});
