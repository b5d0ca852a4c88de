import type { TestCluster } from './cluster.ts';
import { queryOnce } from './query-once.ts';

/** Whether the node's /readyz reports that it accepts writes. */
export async function isReady(cluster: TestCluster, node: number): Promise<boolean> {
  const url = new URL('/readyz', cluster.node(node).metrics);
  // The timeout is for a paused proxy, whose port accepts the connection but never replies.
  const response = await fetch(url, { signal: AbortSignal.timeout(2000) }).catch(() => undefined);
  return response?.status === 200;
}

/** Checks with a write that nodes are members. `isReady` is still true of a node that has not read its exclusion yet. */
export class WriteProbe {
  readonly #cluster: TestCluster;

  private constructor(cluster: TestCluster) {
    this.#cluster = cluster;
  }

  static async create(cluster: TestCluster): Promise<WriteProbe> {
    const probe = new WriteProbe(cluster);
    await probe.#run(1, 'CREATE TABLE write_probe (node int)');
    return probe;
  }

  /** Commits a write on each of the nodes in turn, or rejects with the first error. */
  async commitOn(nodes: readonly number[]): Promise<true> {
    for (const node of nodes) await this.#run(node, `INSERT INTO write_probe VALUES (${node})`);
    return true;
  }

  async #run(node: number, sql: string): Promise<void> {
    await queryOnce(this.#cluster.node(node).uri, sql);
  }
}
