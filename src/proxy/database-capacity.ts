import { namedDatabases } from '../config/databases.ts';
import { requiredResources, requiredSettings } from '../config/required-resources.ts';
import type { Config } from '../config/schema.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { findDatabases, pickDatabases } from '../replication/databases/known-databases.ts';
import { PgError } from '../runtime/errors.ts';
import { inDatabase } from './operations/own-connection.ts';

const SETTINGS = `SELECT name, setting FROM pg_catalog.pg_settings
  WHERE name ~ '^max_|reserved_connections$|^server_version_num$'`;

/** A setting of the server that is too low. */
interface Shortage {
  readonly name: string;
  readonly found: number;
  readonly wanted: number;
}

/** Applies the rule of `pgmm check`, for `created` databases besides those that the configuration names. */
async function findShortages(client: ControlClient, config: Config, created: number): Promise<Shortage[]> {
  const { rows } = await client.ask<{ name: string; setting: string }>(SETTINGS);
  const settings = new Map(rows.map(({ name, setting }) => [name, setting]));
  return requiredSettings(requiredResources(config, created), settings)
    .map(([name, wanted]) => ({ name, found: Number(settings.get(name)), wanted }))
    .filter(({ found, wanted }) => found < wanted);
}

const asFound = (lacking: readonly Shortage[]): string =>
  lacking.map(({ name, found }) => `${name} = ${found}`).join(', ');
const asWanted = (lacking: readonly Shortage[]): string =>
  lacking.map(({ name, wanted }) => `${name} to at least ${wanted}`).join(', ');

/** Throws unless the server's settings suffice for `created` databases besides those that the configuration names. */
export async function requireCapacity(client: ControlClient, config: Config, created: number): Promise<void> {
  const lacking = await findShortages(client, config, created);
  if (lacking.length === 0) return;
  const lacksConnections = lacking.some(({ name }) => name === 'max_connections');
  throw new PgError('53400', 'cannot add another database: the server has no room for it', {
    detail:
      'Each database needs connections and replication slots for the proxy. ' +
      `Node ${config.node} has ${asFound(lacking)}.`,
    hint:
      `Raise ${asWanted(lacking)} on every node and restart the servers in turn, or drop unused databases.` +
      (lacksConnections ? ' Lowering session.max_connections also frees connections.' : ''),
  });
}

/** Returns why this node's server cannot send its history to all other nodes and to `added` new followers. */
export function whyNoRoomForReaders(config: Config, added: number): Promise<string | undefined> {
  const followers = [...config.followers, ...Array.from({ length: added }, () => config.nodes[0])];
  return inDatabase(config, config.postgres.database, async (client) => {
    const databases = pickDatabases(await findDatabases(client), config.databases);
    const created = Math.max(0, databases.length - namedDatabases(config).length);
    const lacking = (await findShortages(client, { ...config, followers }, created)).filter(({ name }) =>
      ['max_wal_senders', 'max_replication_slots'].includes(name),
    );
    return lacking.length === 0
      ? undefined
      : `the server of node ${config.node} has ${asFound(lacking)}: raise ${asWanted(lacking)}, and restart it`;
  });
}
