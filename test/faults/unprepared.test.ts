import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { formatReport } from '../../src/cli/verify/report.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 90_000 };
const faults = makeTempDir('faults');
let cluster: TestCluster;
let last = 0;

/** Two ways to get an unprepared transaction. The table has no key, so a row that is replayed twice appears twice. */
const byFunction = (n: number): string =>
  `DO $$ BEGIN CREATE TEMP TABLE s AS SELECT ${n}; INSERT INTO t TABLE s; END $$`;
const byProcedure = (n: number): string => `DO $$ BEGIN INSERT INTO t VALUES (${n}); COMMIT; END $$`;

async function query(uri: string, sql: string): Promise<pg.QueryResult> {
  // A connection error also rejects the query.
  const client = await openClient(uri, { mayBeLost: true });
  return client.query(sql).finally(() => client.end());
}

async function allReady(): Promise<void> {
  for (const node of [1, 2, 3]) await waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);
}

async function expectEverywhere(n: number, rows: number): Promise<void> {
  await allReady();
  const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 60_000 });
  expect(report.same ? [] : formatReport(report)).toEqual([]);
  expect((await query(cluster.node(1).postgresUri, `SELECT FROM t WHERE n = ${n}`)).rowCount).toBe(rows);
}

beforeAll(async () => {
  cluster = await (await startCluster({ relays: false, env: { PGMM_FAULT_DIR: faults } })).ready();
  await allReady();
  await query(cluster.node(1).uri, 'CREATE TABLE t (n int)');
});
afterAll(async () => {
  await cluster.stop();
  removeTempDir(faults);
});

it.each([
  { point: 'coordinator.proposal.before-send', what: 'proxy', held: byProcedure, rows: 0 },
  { point: 'coordinator.origin.lent', what: 'proxy', held: byFunction, rows: 1 },
  { point: 'coordinator.origin.lent', what: 'postgres', held: byProcedure, rows: 1 },
] as const)(
  'an unprepared transaction has one outcome on all nodes when its $what dies at $point',
  async ({ point, what, held: unprepared, rows }) => {
    const file = join(faults, '1');
    writeFileSync(file, what === 'proxy' ? point : `${point} ${cluster.node(1).pids.postgres}`);
    // A backend outlives its postmaster briefly, so the statement may still succeed.
    const [answer] = await Promise.allSettled([query(cluster.node(1).uri, unprepared(++last))]);
    if (what === 'proxy') expect(answer.status).toBe('rejected');
    await waitFor(`the ${what} dies`, async () => (await cluster.status()).nodes[0][what] === 'stopped', PATIENCE);
    await cluster.dev('start', '1', what);
    await expectEverywhere(last, rows);
  },
);

it('a node that was absent gets unprepared transactions from the others', async () => {
  await cluster.dev('kill', '3');
  last += 1;
  for (const node of [1, 2])
    for (const unprepared of [byFunction, byProcedure]) await query(cluster.node(node).uri, unprepared(last));
  await cluster.dev('start', '3');
  await expectEverywhere(last, 4);
});

it('a transaction commits everywhere if its backend dies after it has set up the replication origin', async () => {
  await query(
    cluster.node(1).postgresUri,
    `UPDATE pg_proc SET prosrc = replace(prosrc, 'to_timestamp(at))', 'to_timestamp(at)), pg_terminate_backend(pg_backend_pid()), pg_sleep(60)')
     WHERE proname = 'take_origin'`,
  );
  await expect(query(cluster.node(1).uri, byFunction(++last))).rejects.toMatchObject({ code: '08007' });
  await expectEverywhere(last, 1);
});
