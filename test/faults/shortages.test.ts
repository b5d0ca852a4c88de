/** Servers that run, but cannot replay or prepare transactions. */
import { once } from 'node:events';
import { chmodSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { FEW_CLIENTS } from '../support/cluster.ts';
import { findingCodes, waitForFinding } from '../support/findings.ts';
import { useCluster } from '../support/fixture.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';

const PATIENCE = { timeoutMs: 90_000 };
const INSERT = 'INSERT INTO t VALUES (1)';
const FILL_LOCK_TABLE = `DO $$ DECLARE key int := 0; BEGIN LOOP
  BEGIN
    LOOP key := key + 1; PERFORM pg_advisory_lock(key); END LOOP;
  EXCEPTION WHEN out_of_memory THEN RAISE NOTICE 'full'; PERFORM pg_sleep(0.005);
  END;
END LOOP; END $$`;

describe('a server', () => {
  const c = useCluster({ ...FEW_CLIENTS, asSuperuser: true });
  const exclusions = (): number => c.cluster.log(1, 'proxy').split('was excluded').length - 1;

  /** Each function returns another that ends the shortage. */
  async function usePreparedUp(node: number): Promise<() => Promise<unknown>> {
    const client = await c.direct(node);
    const names = Array.from({ length: 120 }, (_, i) => `'other_${i}'`);
    for (const name of names) await client.query(`BEGIN; PREPARE TRANSACTION ${name}`);
    return async () => {
      for (const name of names) await client.query(`ROLLBACK PREPARED ${name}`);
    };
  }

  /** The table stays full when other backends release their locks, because the loop takes those entries too. */
  async function fillLockTable(node: number): Promise<() => Promise<unknown>> {
    const client = await c.direct(node);
    const [{ pid }] = (await client.query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows;
    const isFull = once(client, 'notice');
    const filling = client.query(FILL_LOCK_TABLE).catch((error: unknown) => error);
    await isFull;
    return async () => {
      process.kill(pid, 'SIGINT');
      expect(await filling).toMatchObject({ code: '57014' });
      await client.end();
    };
  }

  async function expectLeaveAndReturn(sql: string, cause: string, end: () => unknown): Promise<void> {
    const before = exclusions();
    await waitFor('the others go on', async () => (await c.refusal(1, sql)) === undefined, PATIENCE);
    await c.on(3, INSERT);
    expect(await isReady(c.cluster, 2)).toBe(false);
    expect((await waitForFinding(c.cluster, 2, 'postgres-cannot-commit')).headline).toContain(cause);
    expect((await waitForFinding(c.cluster, 1, 'peer-problem')).headline).toContain(cause);
    await end();
    await waitFor('the node returns', () => isReady(c.cluster, 2), PATIENCE);
    expect(exclusions()).toBe(before + 1);
    await c.expectSame();
  }

  it('leaves while it has no room for a prepared transaction', async () => {
    await c.on(1, 'CREATE TABLE t (n int)');
    await expectLeaveAndReturn(INSERT, 'max_prepared_transactions', await usePreparedUp(2));
  });

  it('leaves while its lock table is full', async () => {
    await expectLeaveAndReturn(INSERT, 'lock table', await fillLockTable(2));
  });

  it('leaves while it cannot create files', async () => {
    const base = join(new PlaygroundDirectory(c.cluster.dir).node(2).postgresData, 'base');
    const direct = await c.direct(2);
    await direct.query("SET work_mem = '64kB'; SELECT count(*) FROM generate_series(1, 20000)");
    const { rows } = await direct.query<{ oid: number }>('SELECT oid FROM pg_database WHERE datname = current_catalog');
    const setMode = (mode: number): void =>
      [String(rows[0].oid), 'pgsql_tmp'].forEach((name) => chmodSync(join(base, name), mode));
    setMode(0o500);
    onTestFinished(() => setMode(0o700));
    await expectLeaveAndReturn('CREATE TABLE u (n int)', 'cannot write to its disk', () => setMode(0o700));
  });

  it('remains a member if all servers have the shortage', async () => {
    const before = exclusions();
    const ends = [await usePreparedUp(1), await usePreparedUp(2), await usePreparedUp(3)];
    expect(await c.refusal(1, INSERT)).toMatchObject({ code: '53200' });
    for (const node of [1, 2, 3]) await waitForFinding(c.cluster, node, 'postgres-cannot-commit');
    await Promise.all(ends.map((end) => end()));
    for (const node of [1, 2, 3])
      await expect.poll(() => findingCodes(c.cluster, node), { timeout: 60_000 }).toEqual([]);
    await c.on(1, INSERT);
    expect(exclusions()).toBe(before);
  });
});
