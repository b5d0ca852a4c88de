import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect } from 'vitest';
import type { StatusAnswer } from '../../../src/admin/status.ts';
import { askStatus } from '../../../src/cli/status/ask.ts';
import { startCluster, type ClusterOptions, type TestCluster } from '../../support/cluster.ts';
import { queryOnce } from '../../support/query-once.ts';
import { slowDisk, type SlowDisk } from '../../support/slow-disk.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';
import { startWriters } from '../../support/writers.ts';

export const PATIENCE = { timeoutMs: 120_000, everyMs: 200 };
const WRITE_PAUSE = 100;

/** A cluster whose disks can be made slow, with a table `t` for writes. */
export class ImpairedCluster {
  readonly cluster: TestCluster;
  readonly disk: SlowDisk;
  readonly ids: readonly number[];
  #acknowledged = 0;

  private constructor(cluster: TestCluster, disk: SlowDisk) {
    this.cluster = cluster;
    this.disk = disk;
    this.ids = Array.from({ length: cluster.nodes }, (_, index) => index + 1);
  }

  static async start(options: ClusterOptions = {}): Promise<ImpairedCluster> {
    const disk = await slowDisk(0, undefined);
    const env = { ...disk.env, ...options.env };
    const cluster = await (
      await startCluster({ defaultTimers: true, ...options, postgresBin: disk.postgresBin, env })
    ).ready();
    await queryOnce(cluster.node(1).uri, 'CREATE TABLE t (id serial PRIMARY KEY)');
    return new ImpairedCluster(cluster, disk);
  }

  async stop(): Promise<void> {
    this.disk.set(0);
    await this.cluster.stop();
    this.disk.remove();
  }

  path(node: number, name = ''): string {
    return join(this.cluster.dir, `node${node}`, name);
  }

  async status(node: number): Promise<StatusAnswer> {
    return await askStatus(this.cluster.node(node).metrics);
  }

  /** Returns the epoch of each member, and 0 for the other nodes. */
  async epochs(seenBy = 1): Promise<number[]> {
    return (await this.status(seenBy)).nodes.map(({ state, epoch }) => (state === 'member' ? epoch : 0));
  }

  /** Inserts on the node until `work` has ended. Rejects if an insert fails. */
  async underWrites<T>(node: number, work: () => Promise<T>): Promise<T> {
    const client = await openClient(this.cluster.node(node).uri);
    const insert = () => client.query('INSERT INTO t DEFAULT VALUES').then(() => this.#acknowledged++);
    const writers = startWriters([client], insert, { pause: () => sleep(WRITE_PAUSE) });
    return await work().finally(() => writers.stop());
  }

  /** Waits for further inserts of `underWrites`. Each takes at least WRITE_PAUSE. */
  async advance(rows: number): Promise<void> {
    const goal = this.#acknowledged + rows;
    await waitFor('writes continue', () => this.#acknowledged >= goal, PATIENCE);
  }

  /** Ends all faults, and checks that every node is a healthy member with every acknowledged row. */
  async heal(): Promise<void> {
    this.disk.set(0);
    await this.cluster.dev('heal');
    for (const node of this.ids) {
      await expect
        .poll(() => this.status(node), { timeout: PATIENCE.timeoutMs, interval: 300 })
        .toMatchObject({ writable: true, impairments: [] });
      const rows = await queryOnce(this.cluster.node(node).postgresUri, 'SELECT count(*)::int FROM t');
      expect(rows).toEqual([{ count: this.#acknowledged }]);
    }
  }
}
