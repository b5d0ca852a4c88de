import { existsSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { ClientConfig } from 'pg';
import type { CommandService } from '../../cluster/links/command-channel.ts';
import { VERIFY_SERVICE } from '../../features/comparison/verify/service.ts';
import { clientConfig } from '../../postgres/client-config.ts';
import { startupOptions } from '../../postgres/own-session.ts';
import { loadConfig } from '../../config/load.ts';
import { allNodes, isWitness, type Config } from '../../config/schema.ts';
import { openNodeService } from '../node-service.ts';

/** A PostgreSQL server to compare, and the two ways to reach it. */
export interface Target {
  readonly name: string;
  readonly isFollower?: boolean;
  /** Whether the node is left out if its proxy does not answer, or if it is too far behind. */
  readonly isOptional?: boolean;
  /** Opens the VerifyService of the node's proxy. Without this function, the server is read directly. */
  readonly proxy?: (() => Promise<CommandService>) | undefined;
  /** Returns the settings for a direct connection. Throws if the server's address is unknown. */
  readonly connection: (database: string) => ClientConfig;
}

export interface Targets {
  readonly targets: readonly Target[];
  /** The databases, as in the `databases` setting. The first element is always a database name, never a pattern. */
  readonly databases: readonly string[];
  /** Whether `databases` is only a default, as on a witness. A data node's proxy then supplies the setting. */
  readonly hasDefaultDatabases?: boolean;
  /** Whether the targets are the nodes of a cluster, which may replicate more databases than `databases` lists. */
  readonly isCluster: boolean;
  /** The playground's directory, if the targets belong to a playground. */
  readonly playground?: string | undefined;
}

/** Returns the data nodes of a configuration file. Direct connections use the local proxy's credentials. */
export function targetsOfConfig(file: string): Targets {
  const config = loadConfig(file);
  const targets = targetsOfNodes(config, file);
  return {
    targets,
    databases: config.databases,
    hasDefaultDatabases: isWitness(config),
    isCluster: true,
    playground: playgroundOf(file),
  };
}

/** Milliseconds to wait for another node's server. A firewall that drops the connection must not cause a long delay. */
const CONNECT_TIMEOUT = 3000;

/** Returns all data nodes and then the followers of a configuration, which is from `file`. */
export function targetsOfNodes(config: Config, file: string): Target[] {
  return allNodes(config)
    .filter(({ witness }) => !witness)
    .map(({ id, postgres, follower }): Target => ({
      name: `node ${id}`,
      isFollower: follower,
      isOptional: follower && id !== config.node,
      proxy: () => openNodeService(config, id, VERIFY_SERVICE),
      connection: (database) => {
        if (id === config.node) return clientConfig(config.postgres, database);
        if (postgres === undefined) throw new Error(`${file}: nodes: node ${id} has no postgres address`);
        const settings = clientConfig({ ...config.postgres, ...postgres }, database);
        return { ...settings, connectionTimeoutMillis: CONNECT_TIMEOUT };
      },
    }));
}

/** Returns the directory of the playground to which a configuration file belongs, if any. */
export function playgroundOf(file: string): string | undefined {
  const directory = dirname(dirname(resolve(file)));
  return existsSync(join(directory, 'cluster.json')) && existsSync(join(directory, 'node1')) ? directory : undefined;
}

interface Playground {
  readonly nodes: readonly { readonly id: number; readonly uri: string; readonly postgresPort: number }[];
  readonly followers?: Playground['nodes'];
}

/** The nodes of a playground of `pgmm dev`. Each is reached through its own proxy, so partitions do not matter. */
export function targetsOfPlayground(dir: string): Targets {
  const { nodes, followers = [] } = JSON.parse(readFileSync(join(dir, 'cluster.json'), 'utf8')) as Playground;
  const targets = [...nodes, ...followers].map(({ id, uri, postgresPort }, at): Target => {
    const url = new URL(uri);
    url.port = String(postgresPort);
    return {
      name: `node ${id}`,
      isFollower: at >= nodes.length,
      isOptional: at >= nodes.length,
      proxy: () => openNodeService(loadConfig(join(dir, `node${id}`, 'pgmm.yaml')), id, VERIFY_SERVICE),
      connection: (database) => byUri(withDatabase(url, database)),
    };
  });
  const databases = [...new Set(nodes.map(({ uri }) => databaseOf(new URL(uri))))];
  return { targets, databases, hasDefaultDatabases: true, isCluster: true, playground: dir };
}

/** Returns the servers that the URIs name. The database name is taken from the first URI. */
export function targetsOfUris(uris: readonly string[]): Targets {
  const urls = uris.map((uri) => new URL(uri));
  const targets = urls.map((url, index): Target => {
    return { name: `${index + 1} (${url.host})`, connection: () => byUri(url.href) };
  });
  return { targets, databases: [databaseOf(urls[0])], isCluster: false };
}

const byUri = (connectionString: string): ClientConfig => ({ connectionString, options: startupOptions() });

const databaseOf = (url: URL): string => decodeURIComponent(url.pathname.slice(1)) || url.username || 'postgres';

function withDatabase(url: URL, database: string): string {
  const copy = new URL(url);
  copy.pathname = `/${encodeURIComponent(database)}`;
  return copy.href;
}
