import { describe, expect, it, onTestFinished } from 'vitest';
import { throughRouter } from '../../differential/routed.ts';
import { search } from '../../differential/search.ts';
import { prepareTargets, type Target } from '../../differential/target.ts';
import { openClient } from '../../support/clients.ts';
import { startCluster, AUDIT_ALL } from '../../support/cluster.ts';
import { FLUSH, headStartsOf } from '../../support/head-starts.ts';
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

it(`head starts from the first byte change no answer, from seed ${RUN_SEED} on`, { timeout: 900_000 }, async () => {
  const [plain, cluster] = await Promise.all([
    startPostgres(),
    startCluster({
      asSuperuser: true,
      relays: false,
      env: { PGMM_HEAD_START_FROM: '1' },
      // PostgreSQL streams each change as soon as it is flushed.
      serverSettings: ['debug_logical_replication_streaming = immediate'],
    }),
  ]);
  onTestFinished(async () => {
    await Promise.all([plain.stop(), cluster.stop()]);
  });
  const [expected, target] = await prepareTargets(plain, await cluster.ready());
  const findings: string[] = [];
  const report = (one: string): number => findings.push(one);
  const flushed = await withFlushedWal(target);
  await search([expected, flushed], { firstSeed: RUN_SEED, continues: (done) => done < PROGRAMS, shown: 1, report });
  expect(findings).toEqual([]);
  const counts = await Promise.all([1, 2, 3].map((node) => headStartsOf(cluster, node)));
  console.log(
    counts,
    (await (await fetch(cluster.node(1).metrics)).text()).match(/^pgmm_phase_seconds_count.*replay.*/m)?.[0],
  );
  for (const { used, rows } of counts) expect(Math.min(used, rows)).toBeGreaterThan(PROGRAMS);
});

/** Flushes the WAL before each request, so that the decoders see what open transactions have written. */
async function withFlushedWal(target: Target): Promise<Target> {
  const servers = await Promise.all(target.servers.map((uri) => openClient(uri, { mayBeLost: true })));
  const beforeRequest = async (): Promise<void> => {
    await Promise.all(servers.map((server) => server.query(FLUSH)));
  };
  const disturbance = { beforeRequest, end: () => Promise.resolve() };
  return { ...target, faults: { listener: target.uri(1), disturbanceOf: () => disturbance, explains: () => false } };
}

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
