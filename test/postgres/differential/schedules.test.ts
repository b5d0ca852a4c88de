import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { compare, DEFAULT_PACE, type Pace } from '../../differential/concurrent/compare.ts';
import type { Schedule, Statement } from '../../differential/concurrent/schedule.ts';
import { SCHEMAS } from '../../differential/concurrent/schemas.ts';
import { prepareDatabases, searchSchedules, type Pair } from '../../differential/concurrent/search.ts';
import { shrink } from '../../differential/shrink.ts';
import { preparePlain, prepareTargets } from '../../differential/target.ts';
import { startCluster, AUDIT_ALL } from '../../support/cluster.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { numberFrom, RUN_SEED } from '../../support/seed.ts';

const SCHEDULES = numberFrom('PGMM_SCHEDULES', SCHEMAS.length);
/** Shrinking repeats the pauses of a schedule many times. */
const TIMEOUT = { timeout: 900_000 + 10_000 * SCHEDULES };
const SETTINGS = { fsync: 'off' };

async function findingsOf(pairs: readonly Pair[], pace: Pace): Promise<string[]> {
  const findings: string[] = [];
  const report = (one: string): number => findings.push(one);
  await searchSchedules(pairs, { firstSeed: RUN_SEED, continues: (done) => done < SCHEDULES, shown: 1, report }, pace);
  return findings;
}

describe('concurrent sessions on one server', () => {
  const pace = { ...DEFAULT_PACE, step: 10, pause: 0 };
  let servers: TestPostgres[];
  let pairs: Pair[];

  beforeAll(async () => {
    servers = await Promise.all([0, 1].map((n) => startPostgres({ settings: { ...SETTINGS, 'app.tested': `${n}` } })));
    pairs = await prepareDatabases(await Promise.all(servers.map((server) => preparePlain(server))), 2);
  });
  afterAll(() => Promise.all(servers.map((server) => server.stop())));

  it('never differ from the reference server', TIMEOUT, async () => {
    expect(await findingsOf(pairs, pace)).toEqual([]);
  });

  /** An expression that is 0 on the reference server, and 1 on the tested server. */
  const FAULT = `current_setting('app.tested')::int`;
  const block = (name: string, query: string): Statement => ({
    client: { name, node: 1, isBlock: true },
    request: { query },
    key: name,
  });
  const holder = block('A', 'UPDATE t SET n = 1 WHERE k = 1');

  it.each([
    ['missing wait', `UPDATE t SET n = 2 WHERE k = 1 + ${FAULT}`, { pause: 60_000 }],
    ['endless wait', `UPDATE t SET n = 2 WHERE k = 2 - ${FAULT}`, { hang: 200 }],
    ['wrong result', `UPDATE t SET n = 2 WHERE k = 1 RETURNING ${FAULT}`, {}],
    ['error 22012', `UPDATE t SET n = 1 / (1 - n * ${FAULT}) WHERE k = 1`, {}],
    ['contents', `UPDATE t SET n = ${FAULT} WHERE k = 1`, {}],
  ])('show a deliberate fault: %s', async (kind, query, times) => {
    const schedule: Schedule = [holder, block('B', query), 'pause'];
    expect(await compare(pairs[0], SCHEMAS[0], schedule, { ...pace, ...times })).toMatchObject({ kind });
  });

  it('are shrunk to the statements that cause a difference', async () => {
    const waiter = block('C', `UPDATE t SET n = n * ${FAULT} WHERE k = 1 RETURNING n`);
    const program: Schedule = [holder, block('B', 'DELETE FROM t WHERE k = 2'), waiter, 'pause'];
    const check = (steps: Schedule) => compare(pairs[0], SCHEMAS[0], steps, pace);
    const least = await shrink({ program, difference: (await check(program))! }, check);
    expect(least.program).toEqual([holder, waiter]);
  });
});

describe('concurrent sessions on different nodes', () => {
  it(`behave as on one server in the schedules from seed ${RUN_SEED} on`, TIMEOUT, async () => {
    const [plain, cluster] = await Promise.all([
      startPostgres({ settings: SETTINGS }),
      startCluster({ asSuperuser: true, relays: false, env: AUDIT_ALL }),
    ]);
    try {
      const pairs = await prepareDatabases(await prepareTargets(plain, await cluster.ready()), 4);
      expect(await findingsOf(pairs, DEFAULT_PACE)).toEqual([]);
    } finally {
      await Promise.all([plain.stop(), cluster.stop()]);
    }
  });
});
