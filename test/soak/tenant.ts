import { Ledger, type Stored } from '../consistency/ledger.ts';
import { Session } from '../consistency/session.ts';
import type { Finding } from '../consistency/workloads/workload.ts';
import { NODES, type LivedInCluster } from '../support/lived-in/cluster.ts';
import { inDatabase, queryOnce } from '../support/query-once.ts';

/** A database that one round creates and writes, and the next drops. */
export class Tenant {
  readonly #servers: LivedInCluster;
  readonly #name: string;
  readonly #ledger = new Ledger();

  constructor(servers: LivedInCluster, round: number) {
    this.#servers = servers;
    this.#name = `tenant${round}`;
  }

  async create(node: number): Promise<void> {
    const { uri } = this.#servers.cluster.node(node);
    await queryOnce(uri, `CREATE DATABASE ${this.#name}`);
    await queryOnce(inDatabase(uri, this.#name), 'CREATE TABLE item (k serial PRIMARY KEY, id int, content text)');
  }

  /** Writes through each node, and returns the sessions, which have ended. */
  async write(): Promise<Session[]> {
    return await Promise.all(
      NODES.map(async (node) => {
        const session = new Session(this.#servers.target(this.#name), {
          node,
          level: 'READ COMMITTED',
          remoteApply: false,
        });
        await this.#ledger.write(session, this.#name, (client, id) =>
          client.query('INSERT INTO item (id, content) VALUES ($1, current_database())', [id]),
        );
        await session.end();
        return session;
      }),
    );
  }

  /** Checks the writes on every server, and that the databases of earlier rounds have been dropped. */
  async check(servers: readonly string[]): Promise<Finding[]> {
    const onAll = <Row extends object>(sql: string): Promise<Row[][]> =>
      Promise.all(servers.map((uri) => queryOnce<Row>(inDatabase(uri, this.#name), sql)));
    const dropped = await onAll<Finding>(`SELECT 'dropped-database' AS kind, datname AS detail FROM pg_database
      WHERE datname LIKE 'tenant%' AND datname <> current_database()`);
    return [...dropped.flat(), ...this.#ledger.compare(await onAll<Stored>('TABLE item'))];
  }

  async drop(node: number): Promise<void> {
    await queryOnce(this.#servers.cluster.node(node).uri, `DROP DATABASE ${this.#name}`);
  }
}
