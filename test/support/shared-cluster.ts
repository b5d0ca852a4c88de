import { mkdirSync, rmdirSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { ORDINARY_ROLE, RunningCluster } from './running-cluster.ts';
import { waitFor } from './wait-for.ts';

/** The number of shared clusters, and of the files of test/quick that run at a time. */
export const SHARED_CLUSTERS = 2;
const NODES = 3;
const IN_USE = 'in-use';

export interface SharedOptions {
  /** By default, clients connect as an ordinary role that owns the database. */
  readonly asSuperuser?: boolean;
}

/** Returns true if this process is the one that marks the cluster as in use. */
function claim(dir: string): boolean {
  try {
    mkdirSync(join(dir, IN_USE));
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false;
    throw error;
  }
}

/**
 * A database of its own for a test file, in a cluster with workers that setup/shared-clusters.ts has started. Files use
 * a cluster one after the other. A file may create roles; it must not stop a process or change a server's settings.
 */
export class SharedCluster extends RunningCluster {
  static async createDatabase({ asSuperuser = false }: SharedOptions = {}): Promise<SharedCluster> {
    const directories = process.env['PGMM_TEST_SHARED_CLUSTERS'];
    if (directories === undefined) throw new Error('only the files of test/quick can use a shared cluster');
    const dir = (JSON.parse(directories) as string[]).find(claim);
    if (dir === undefined) throw new Error('no shared cluster is free: an earlier file did not stop its own');
    const cluster = new SharedCluster(dir, NODES, `test_${process.pid}`, asSuperuser ? 'postgres' : ORDINARY_ROLE);
    for (let id = 1; id <= NODES; id++) {
      const isReady = async (): Promise<boolean> => (await fetch(new URL('/readyz', cluster.node(id).metrics))).ok;
      await waitFor(`node ${id} of the shared cluster accepts writes`, isReady, { timeoutMs: 60_000 });
    }
    await cluster.#administer(async (client) => {
      if (!asSuperuser) await client.query(`CREATE ROLE ${cluster.role} LOGIN`);
      await client.query(`CREATE DATABASE ${cluster.database} OWNER ${cluster.role}`);
    });
    return cluster;
  }

  /** Drops the database, and the roles that the file has created. */
  async stop(): Promise<void> {
    await this.#administer(async (client) => {
      await client.query(`DROP DATABASE ${this.database} WITH (FORCE)`);
      const { rows } = await client.query<{ name: string }>(
        'SELECT oid::regrole::text AS name FROM pg_roles WHERE oid >= 16384',
      );
      const roles = rows.map(({ name }) => name).join(', ');
      if (roles !== '') await client.query(`DROP OWNED BY ${roles}; DROP ROLE ${roles}`);
    }).finally(() => rmdirSync(join(this.dir, IN_USE)));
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
