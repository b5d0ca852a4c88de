import pg from 'pg';
import { ORDINARY_ROLE, RunningCluster } from './running-cluster.ts';
import { sharedDirectory } from './shared-directory.ts';
import { waitFor } from './wait-for.ts';

const NODES = 3;

export interface SharedOptions {
  /** By default, clients connect as an ordinary role that owns the database. */
  readonly asSuperuser?: boolean;
}

/** Drops the databases and roles that test files have created. */
async function clear(client: pg.Client): Promise<void> {
  const names = async (sql: string) => (await client.query<{ name: string }>(sql)).rows.map(({ name }) => name);
  for (const database of await names(`SELECT datname AS name FROM pg_database WHERE datname ~ '^test_[0-9]+$'`))
    await client.query(`DROP DATABASE ${database} WITH (FORCE)`);
  const roles = (await names('SELECT oid::regrole::text AS name FROM pg_roles WHERE oid >= 16384')).join(', ');
  if (roles !== '') await client.query(`DROP OWNED BY ${roles}; DROP ROLE ${roles}`);
}

/**
 * A database of its own for a test file, in a cluster with workers that setup/shared-clusters.ts has started. Files use
 * a cluster one after the other. A file may create roles; it must not stop a process or change a server's settings.
 */
export class SharedCluster extends RunningCluster {
  static async createDatabase({ asSuperuser = false }: SharedOptions = {}): Promise<SharedCluster> {
    const dir = sharedDirectory();
    const cluster = new SharedCluster(dir, NODES, `test_${process.pid}`, asSuperuser ? 'postgres' : ORDINARY_ROLE);
    for (let id = 1; id <= NODES; id++) {
      const isReady = async (): Promise<boolean> => (await fetch(new URL('/readyz', cluster.node(id).metrics))).ok;
      await waitFor(`node ${id} of the shared cluster accepts writes`, isReady, { timeoutMs: 60_000 });
    }
    await cluster.#administer(async (client) => {
      // An earlier file may have failed before its `stop`.
      await clear(client);
      if (!asSuperuser) await client.query(`CREATE ROLE ${cluster.role} LOGIN`);
      await client.query(`CREATE DATABASE ${cluster.database} OWNER ${cluster.role}`);
    });
    return cluster;
  }

  /** Drops the database, and the roles that the file has created. */
  async stop(): Promise<void> {
    await this.#administer(clear);
  }

  async #administer(work: (client: pg.Client) => Promise<unknown>): Promise<void> {
    const connectionString = `postgresql://postgres@${new URL(this.node(1).uri).host}/postgres`;
    const client = new pg.Client({ connectionString, options: '-c synchronous_commit=remote_apply' });
    await client.connect();
    try {
      await work(client);
    } finally {
      await client.end();
    }
  }
}
