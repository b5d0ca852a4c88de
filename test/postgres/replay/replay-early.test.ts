/** A large transaction whose replay begins while its origin still decodes it. */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { Fixture } from '../../support/fixture.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';

const faults = makeTempDir('faults');
let c: Fixture;

beforeAll(async () => {
  c = await Fixture.start({ env: { PGMM_FAULT_DIR: faults } });
  await c.run('CREATE TABLE t (id int PRIMARY KEY, v text)');
});
afterAll(async () => {
  await c.stop();
  removeTempDir(faults);
});

/** Returns an INSERT of about 12 MB. */
const rows = (first: number): string =>
  `INSERT INTO t SELECT i, repeat('x', 200) FROM generate_series(${first}, ${first + 49_999}) i`;

/** Commits the SQL on node 1, whose walsender is paused until the transaction is prepared. */
async function commitAheadOfDecoder(sql: string, beforeDecoding?: (walsender: number) => void): Promise<unknown> {
  const server = new pg.Client(c.cluster.node(1).postgresUri);
  const client = await c.connect(1);
  await server.connect();
  await client.query(`BEGIN; INSERT INTO t VALUES (0); DELETE FROM t WHERE id = 0; COMMIT`);
  const { rows: senders } = await server.query<{ pid: number }>(
    `SELECT pid FROM pg_stat_replication WHERE application_name LIKE '%decoder'`,
  );
  const [{ pid }] = senders;
  process.kill(pid, 'SIGSTOP');
  const outcome = client.query(`BEGIN; ${sql}; COMMIT`).catch((error: unknown) => error);
  try {
    await waitFor('it is prepared', async () => (await server.query('TABLE pg_prepared_xacts')).rowCount === 1);
    await server.end();
    beforeDecoding?.(pid);
  } finally {
    process.kill(pid, 'SIGCONT');
  }
  return outcome.finally(() => client.end());
}

it('replays no row that a later rollback to a savepoint undoes', async () => {
  const sql = [rows(1), 'SAVEPOINT s', rows(100_001), 'ROLLBACK TO s', 'RELEASE s', rows(200_001)].join('; ');
  expect(await commitAheadOfDecoder(sql)).not.toBeInstanceOf(Error);
  await c.expectSame();
  expect(await c.rows('SELECT count(*), max(id) FROM t')).toEqual([['100000', '250000']]);
});

it('leaves nothing where the server crashes before the rest is decoded', async () => {
  const outcome = await commitAheadOfDecoder([rows(300_001), rows(400_001), rows(500_001)].join('; '), (walsender) =>
    writeFileSync(join(faults, '1'), `coordinator.changes.partly-decoded ${walsender}`),
  );
  expect(existsSync(join(faults, '1'))).toBe(false);
  expect(outcome).toBeInstanceOf(Error);
  await c.on(2, `INSERT INTO t VALUES (300001, 'free')`);
  const isReady = async (): Promise<boolean> => (await fetch(new URL('/readyz', c.cluster.node(1).metrics))).ok;
  await waitFor('node 1 takes writes again', isReady, { timeoutMs: 60_000 });
  await c.expectSame();
  expect((await c.on(3, 'SELECT FROM t WHERE id > 300000')).rowCount).toBe(1);
});
