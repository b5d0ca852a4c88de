import type { Outcome } from '../consistency/checker/history.ts';
import { Ledger, type Stored } from '../consistency/ledger.ts';
import { Session } from '../consistency/session.ts';
import type { Finding } from '../consistency/workloads/workload.ts';
import type { Fault } from '../faults/nemesis.ts';
import type { LivedInCluster } from '../support/lived-in/cluster.ts';
import { queryOnce } from '../support/query-once.ts';
import { waitFor } from '../support/wait-for.ts';

const ROWS = 300_000;
const INSERT = `INSERT INTO loaded SELECT $1, n, repeat('x', 80) FROM generate_series(1, ${ROWS}) n`;
const STORED = `SELECT id, count(*) || ' rows' AS content FROM loaded GROUP BY id`;
const HAS_BEGUN = `SELECT pg_relation_size('loaded') > 1e6 AS "hasBegun"`;

/** A large INSERT, during which a node is killed. */
export class Batch {
  readonly session: Session;
  readonly #servers: LivedInCluster;
  readonly #ledger = new Ledger();

  constructor(servers: LivedInCluster, node: number) {
    this.#servers = servers;
    this.session = new Session(servers.target(), { node, level: 'READ COMMITTED', remoteApply: false });
  }

  /**
   * Returns a fault that runs the batch, and begins `kill` when the server of node `observed` has its first rows. If that
   * node is not the origin, the batch is then prepared on the origin, and is being replayed.
   */
  around(kill: Fault, observed: number): Fault {
    const { cluster } = this.#servers;
    let writing: Promise<Outcome> | undefined;
    return {
      kind: `${kill.kind} in a batch of node ${this.session.node}`,
      nodes: kill.nodes,
      begin: async () => {
        await queryOnce(cluster.node(1).uri, 'CREATE TABLE loaded (id int, n int PRIMARY KEY, pad text)');
        writing = this.#ledger.write(this.session, `${ROWS} rows`, (client, id) => client.query(INSERT, [id]));
        const hasBegun = async () =>
          (await queryOnce<{ hasBegun: boolean }>(cluster.node(observed).postgresUri, HAS_BEGUN))[0].hasBegun;
        await waitFor(`node ${observed} has rows of the batch`, hasBegun, { timeoutMs: 120_000, everyMs: 100 });
        await kill.begin();
      },
      end: async () => {
        await kill.end();
        await writing;
        await this.session.end();
      },
    };
  }

  /** Checks that all servers have the whole batch or none of it, as its client was told, and drops its table. */
  async finish(servers: readonly string[]): Promise<Finding[]> {
    const findings = this.#ledger.compare(await Promise.all(servers.map((uri) => queryOnce<Stored>(uri, STORED))));
    if (findings.length === 0) await queryOnce(this.#servers.cluster.node(1).uri, 'DROP TABLE loaded');
    return findings;
  }
}
