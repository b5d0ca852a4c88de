import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { startCluster } from '../support/cluster.ts';
import type { TestCluster } from '../support/cluster.ts';
import { has } from '../support/programs.ts';
import { queryOnce } from '../support/query-once.ts';
import { waitFor } from '../support/wait-for.ts';

const run = promisify(execFile);
/** Seconds of load in each query mode. The default suits CI; use a minute for a manual run. */
const SECONDS = Number(process.env['PGMM_TEST_SECONDS'] ?? 2);
const NODES = [1, 2, 3];
const MODES = ['simple', 'extended', 'prepared'] as const;

/** Runs pgbench and returns its counts. Rejects if a client aborted on an error other than a serialization failure. */
async function pgbench(uri: string, mode: string, ...args: string[]): Promise<{ processed: number; failed: number }> {
  const { stdout } = await run('pgbench', [
    ...['-n', '-M', mode, '-c', '4', '-T', String(SECONDS), '--max-tries', '100'],
    ...args,
    uri,
  ]);
  const number = (pattern: RegExp): number => Number(pattern.exec(stdout)?.[1] ?? Number.NaN);
  return {
    processed: number(/transactions actually processed: (\d+)/),
    failed: number(/failed transactions: (\d+)/),
  };
}

describe.runIf(has('psql', 'pgbench'))('pgbench against every node at once', () => {
  let cluster: TestCluster;

  beforeAll(async () => {
    cluster = await startCluster({ relays: false });
    await cluster.ready();
    await run('pgbench', ['-i', '-q', '-s', '2', cluster.node(1).uri]);
  });

  afterAll(async () => {
    await cluster.stop();
  });

  it.each(MODES)('leaves three equal nodes in mode %s', async (mode) => {
    // TPC-B updates the same branch rows on all nodes, whereas the simple-update script (-N) rarely conflicts.
    const contended = NODES.map((node) => pgbench(cluster.node(node).uri, mode));
    for (const { processed, failed } of await Promise.all(contended)) {
      expect(processed).toBeGreaterThan(0);
      expect(failed).toBe(0);
    }
    const spread = NODES.map((node) => pgbench(cluster.node(node).uri, mode, '-N'));
    for (const { processed, failed } of await Promise.all(spread)) {
      expect(processed).toBeGreaterThan(0);
      expect(failed).toBe(0);
    }
    const report = await verify(targetsOfPlayground(cluster.dir));
    expect(report.differences).toEqual([]);
  });

  it('commits in the same order on every node', async () => {
    const inServers = (sql: string) =>
      Promise.all(NODES.map((node) => queryOnce<{ row: string; xid: string }>(cluster.node(node).postgresUri, sql)));
    await inServers(`SELECT FROM pg_create_logical_replication_slot('commit_order', 'test_decoding')`);
    const runs = await Promise.all(NODES.map((node) => pgbench(cluster.node(node).uri, 'simple', '-N')));
    const orders = await inServers(`SELECT data AS row, xid FROM pg_logical_slot_get_changes('commit_order', NULL, NULL)
      WHERE data LIKE 'table public.pgbench_history: INSERT%'`);
    // A peer commits a group as one transaction, whose rows therefore share a rank.
    const ranks = orders.map((rows) => {
      const ends = new Map(rows.map(({ xid }, at) => [xid, at]));
      return new Map(rows.map(({ row, xid }) => [row, ends.get(xid)!]));
    });
    for (const one of ranks) {
      expect(one.size).toBe(runs.reduce((sum, { processed }) => sum + processed, 0));
      for (const other of ranks) {
        const rows = [...one.keys()].sort((a, b) => one.get(a)! - one.get(b)! || other.get(a)! - other.get(b)!);
        expect(rows.map((row) => other.get(row))).toEqual([...other.values()]);
      }
    }
  });

  it('has its commit order compared by verify', async () => {
    // A single run may find that the nodes have just released the WAL from which it reads the order.
    const report = await waitFor('verify compares commits', async () => {
      await pgbench(cluster.node(1).uri, 'simple', '-N');
      const found = await verify(targetsOfPlayground(cluster.dir));
      return (!found.same || found.databases[0].commits > 0) && found;
    });
    expect(report.differences).toEqual([]);
  });

  it('keeps the sums that one server would keep', async () => {
    // The simple-update script changes only accounts and history. TPC-B also changes branches and tellers.
    const sums = await run('psql', [
      ...['-qAtX', '-c'],
      `SELECT (SELECT sum(delta) FROM pgbench_history) = (SELECT sum(abalance) FROM pgbench_accounts),
              (SELECT sum(bbalance) FROM pgbench_branches) = (SELECT sum(tbalance) FROM pgbench_tellers)`,
      cluster.node(3).uri,
    ]);
    expect(sums.stdout.trim()).toBe('t|t');
  });
});
