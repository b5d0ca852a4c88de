import { requiredResources, requiredSettings } from '../config/required-resources.ts';
import type { Config } from '../config/schema.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { PgError } from '../runtime/errors.ts';

const SETTINGS = `SELECT name, setting FROM pg_catalog.pg_settings
  WHERE name ~ '^max_|reserved_connections$|^server_version_num$'`;

/**
 * Throws unless the server's settings suffice, by the rule of `pgmm check`, for `created` databases besides those that
 * the configuration names.
 */
export async function requireCapacity(client: ControlClient, config: Config, created: number): Promise<void> {
  const { rows } = await client.ask<{ name: string; setting: string }>(SETTINGS);
  const settings = new Map(rows.map(({ name, setting }) => [name, setting]));
  const lacking = requiredSettings(requiredResources(config, created), settings).filter(
    ([name, wanted]) => Number(settings.get(name)) < wanted,
  );
  if (lacking.length === 0) return;
  const found = lacking.map(([name]) => `${name} = ${settings.get(name)}`).join(', ');
  const raises = lacking.map(([name, wanted]) => `${name} to at least ${wanted}`).join(', ');
  const lacksConnections = lacking.some(([name]) => name === 'max_connections');
  throw new PgError('53400', 'cannot add another database: the server has no room for it', {
    detail: `Each database needs connections and replication slots for the proxy. Node ${config.node} has ${found}.`,
    hint:
      `Raise ${raises} on every node and restart the servers in turn, or drop unused databases.` +
      (lacksConnections ? ' Lowering session.max_connections also frees connections.' : ''),
  });
}
