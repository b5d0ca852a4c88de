import type { Host } from './hosts.ts';

/** A shell-quoted URI for role `app` and database `app`. libpq uses the first host that accepts the connection. */
export const appUri = (hosts: readonly Host[], port = 6432): string =>
  `'postgresql://app:app@${hosts.map(({ address }) => `${address}:${port}`).join()}/app?connect_timeout=10'`;

/**
 * Two seconds of transfers, each on a connection of its own. pgbench tries again after 40001, and ends at any other
 * error.
 */
const PGBENCH = 'pgbench --no-vacuum --builtin simple-update --connect --time 2 --max-tries 100';
/** The manual prescribes this for a list of hosts. Without it, libpq also chooses a node that is catching up. */
const WRITABLE_HOST = 'PGTARGETSESSIONATTRS=read-write';

/** Runs pgbench continuously on a test host. Each client tries the nodes in a different order. */
export class Application {
  /** The hosts in the clients' connection string. */
  nodes: readonly Host[];
  #commits = 0;
  #isOver = false;
  readonly #running: Promise<PromiseSettledResult<void>[]>;

  constructor(client: Host, nodes: readonly Host[], clients: number, rate: number) {
    this.nodes = nodes;
    this.#running = Promise.allSettled(Array.from({ length: clients }, (_, n) => this.#work(client, n, rate)));
  }

  async #work(client: Host, n: number, rate: number): Promise<void> {
    while (!this.#isOver) {
      const first = n % this.nodes.length;
      const uri = appUri([...this.nodes.slice(first), ...this.nodes.slice(0, first)]);
      const report = await client.run(`${WRITABLE_HOST} ${PGBENCH} --rate ${rate} ${uri}`);
      if (!report.includes('failed transactions: 0 ')) throw new Error(report);
      this.#commits += Number(/actually processed: (\d+)/.exec(report)?.[1]);
    }
  }

  /** Stops the clients. Returns the number of acknowledged commits, or rejects with a client's error. */
  async stop(): Promise<number> {
    this.#isOver = true;
    for (const result of await this.#running) if (result.status === 'rejected') throw result.reason;
    return this.#commits;
  }
}
