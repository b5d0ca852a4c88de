import { existsSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { Client, ClientConfig } from 'pg';
import { clientConfig } from '../../postgres/client-config.ts';
import { LosslessClient } from '../../postgres/encoding/lossless-client.ts';
import { startupOptions } from '../../postgres/own-session.ts';
import { loadConfig } from '../../config/load.ts';
import type { Config } from '../../config/schema.ts';

/** A PostgreSQL server to compare, with the settings for a direct connection that bypasses the proxy. */
export interface Target {
  readonly name: string;
  connection(database: string): ClientConfig;
}

export interface Targets {
  readonly targets: readonly Target[];
  /** The databases, as in the `databases` setting. The first element is always a database name, never a pattern. */
  readonly databases: readonly string[];
  /** Whether the targets are the nodes of a cluster, which may replicate more databases than `databases` lists. */
  readonly isCluster: boolean;
  /** The playground's directory, if the targets belong to a playground. */
  readonly playground?: string | undefined;
}

/** Returns the data nodes of a configuration file. The local proxy's credentials are used for all of them. */
export function targetsOfConfig(file: string): Targets {
  const config = loadConfig(file);
  const targets = targetsOfNodes(config, file);
  return { targets, databases: config.databases, isCluster: true, playground: playgroundOf(file) };
}

export function ownTarget({ node, postgres }: Config): Target {
  return { name: `node ${node}`, connection: (database) => clientConfig(postgres, database) };
}

/** Returns the servers of all data nodes. Throws if the configuration, which is from `file`, lacks an address. */
export function targetsOfNodes(config: Config, file: string): Target[] {
  return config.nodes
    .filter(({ witness }) => !witness)
    .map(({ id, postgres }): Target => {
      if (id === config.node) return ownTarget(config);
      if (postgres === undefined)
        throw new Error(`${file}: nodes: node ${id} has no postgres address, which verify requires`);
      return {
        name: `node ${id}`,
        connection: (database) => clientConfig({ ...config.postgres, ...postgres }, database),
      };
    });
}

/** Returns the directory of the playground to which a configuration file belongs, if any. */
export function playgroundOf(file: string): string | undefined {
  const directory = dirname(dirname(resolve(file)));
  return existsSync(join(directory, 'cluster.json')) && existsSync(join(directory, 'node1')) ? directory : undefined;
}

interface Playground {
  readonly nodes: readonly { readonly id: number; readonly uri: string; readonly postgresPort: number }[];
}

/** The nodes of a playground of `pgmm dev`. */
export function targetsOfPlayground(dir: string): Targets {
  const { nodes } = JSON.parse(readFileSync(join(dir, 'cluster.json'), 'utf8')) as Playground;
  const targets = nodes.map(({ id, uri, postgresPort }): Target => {
    const url = new URL(uri);
    url.port = String(postgresPort);
    return { name: `node ${id}`, connection: (database) => byUri(withDatabase(url, database)) };
  });
  const databases = [...new Set(nodes.map(({ uri }) => databaseOf(new URL(uri))))];
  return { targets, databases, isCluster: true, playground: dir };
}

/** Returns the servers that the URIs name. The database name is taken from the first URI. */
export function targetsOfUris(uris: readonly string[]): Targets {
  const urls = uris.map((uri) => new URL(uri));
  const targets = urls.map((url, index): Target => {
    return { name: `${index + 1} (${url.host})`, connection: () => byUri(url.href) };
  });
  return { targets, databases: [databaseOf(urls[0])], isCluster: false };
}

/** Runs `work` on a new connection to a database of the target. An error names the target. */
export async function withTarget<T>(
  target: Target,
  database: string,
  work: (client: Client) => Promise<T>,
): Promise<T> {
  const client = new LosslessClient({ ...target.connection(database), application_name: 'pgmm verify' });
  client.on('error', () => undefined);
  try {
    await client.connect();
    return await work(client);
  } catch (error) {
    throw failureAt(target, database, error);
  } finally {
    await client.end().catch(() => undefined); // Fails only if the connection is already closed.
  }
}

/**
 * Returns an error that names the failed target and suggests a fix. In particular, node-postgres's own message for a
 * missing password does not explain what to do.
 */
export function failureAt(target: Target, database: string, error: unknown): Error {
  const { message } = error as Error;
  const reason = message.includes('client password must be a string')
    ? 'it requires a password: set PGPASSWORD, or postgres.password in the configuration'
    : /ECONNREFUSED|no pg_hba.conf entry/.test(message)
      ? `${message}: verify connects to each server directly, which its listen_addresses and pg_hba.conf must allow`
      : message;
  return new Error(`${target.name}, database ${database}: ${reason}`, { cause: error });
}

const byUri = (connectionString: string): ClientConfig => ({ connectionString, options: startupOptions() });

const databaseOf = (url: URL): string => decodeURIComponent(url.pathname.slice(1)) || url.username || 'postgres';

function withDatabase(url: URL, database: string): string {
  const copy = new URL(url);
  copy.pathname = `/${encodeURIComponent(database)}`;
  return copy.href;
}
