import { readdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { processInfo } from '../../src/cli/dev/processes.ts';
import { ORDINARY_ROLE, RunningCluster } from './running-cluster.ts';
import { waitFor } from './wait-for.ts';
import { openClient } from './clients.ts';

/** The number of shared clusters, and of the files of test/quick that run at a time. */
export const SHARED_CLUSTERS = 2;
const NODES = 3;
/**
 * The prefix of a marker file whose name shows which process uses the cluster. Renaming the file acts as a lock: if two
 * processes try at once, one fails.
 */
const USED_BY = 'used-by-';
const [FREE, OWN] = [`${USED_BY}nobody`, `${USED_BY}${process.pid}`];

export interface SharedOptions {
  /** By default, clients connect as an ordinary role that owns the database. */
  readonly asSuperuser?: boolean;
}

/** Makes a running cluster available to test files. */
export const share = (dir: string): void => writeFileSync(join(dir, FREE), '');

/**
 * Tries to reserve the cluster for this process, and returns true on success. A reservation by a process that has
 * exited is ignored.
 */
export function claim(dir: string): boolean {
  const mark = readdirSync(dir).find((name) => name.startsWith(USED_BY));
  if (mark === undefined || (mark !== FREE && processInfo(Number(mark.slice(USED_BY.length))) !== undefined))
    return false;
  try {
    renameSync(join(dir, mark), join(dir, OWN));
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return false;
    throw error;
  }
}

/** Drops the databases and roles that test files have created. */
async function clear(client: pg.Client): Promise<void> {
  const names = async (sql: string): Promise<string[]> =>
    (await client.query<{ name: string }>(sql)).rows.map(({ name }) => name);
  for (const name of await names(`SELECT datname AS name FROM pg_database WHERE datname ~ '^test_[0-9]+$'`))
    await client.query(`DROP DATABASE ${name} WITH (FORCE)`);
  const roles = (await names('SELECT oid::regrole::text AS name FROM pg_roles WHERE oid >= 16384')).join(', ');
  if (roles !== '') await client.query(`DROP OWNED BY ${roles}; DROP ROLE ${roles}`);
}

/**
 * A database of its own for a test file, in a cluster with workers that setup/shared-clusters.ts has started. Files use
 * a cluster one after the other. A file may create roles; it must not stop a process or change a server's settings.
 */
export class SharedCluster extends RunningCluster {
  static async createDatabase({ asSuperuser = false }: SharedOptions = {}): Promise<SharedCluster> {
    const directories = process.env['PGMM_TEST_SHARED_CLUSTERS'];
    if (directories === undefined) throw new Error('only the files of test/quick can use a shared cluster');
    const dir = await waitFor('a shared cluster is free', () => (JSON.parse(directories) as string[]).find(claim));
    const cluster = new SharedCluster(dir, NODES, `test_${process.pid}`, asSuperuser ? 'postgres' : ORDINARY_ROLE);
    for (let id = 1; id <= NODES; id++) {
      const isReady = async (): Promise<boolean> => (await fetch(new URL('/readyz', cluster.node(id).metrics))).ok;
      await waitFor(`node ${id} of the shared cluster accepts writes`, isReady, { timeoutMs: 60_000 });
    }
    await cluster.#administer(async (client) => {
      await clear(client);
      if (!asSuperuser) await client.query(`CREATE ROLE ${cluster.role} LOGIN`);
      // The default strategy writes the template to the WAL, which every slot would have to read.
      await client.query(`CREATE DATABASE ${cluster.database} OWNER ${cluster.role} STRATEGY file_copy`);
    });
    return cluster;
  }

  async stop(): Promise<void> {
    await this.#administer(clear).finally(() => renameSync(join(this.dir, OWN), join(this.dir, FREE)));
  }

  async #administer(work: (client: pg.Client) => Promise<unknown>): Promise<void> {
    const connectionString = `postgresql://postgres@${new URL(this.node(1).uri).host}/postgres`;
    const client = await openClient({ connectionString, options: '-c synchronous_commit=remote_apply' });
    try {
      await work(client);
    } finally {
      await client.end();
    }
  }
}
