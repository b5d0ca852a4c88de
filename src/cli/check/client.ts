import type pg from 'pg';
import { LosslessClient } from '../../postgres/encoding/lossless-client.ts';
import type { Config } from '../../config/schema.ts';
import { clientConfig } from '../../postgres/client-config.ts';
import { OWN_SEARCH_PATH, startupOptions } from '../../postgres/own-session.ts';

/**
 * Connects as the proxy does, except that the check must see the server's default_transaction_read_only. It pins
 * search_path only after login, where an event trigger would otherwise fail before the check can report it.
 */
export async function connectToCheck({ postgres }: Config, database?: string, isWalsender = false): Promise<pg.Client> {
  const client = new LosslessClient({
    ...clientConfig(postgres, database),
    options: startupOptions({ search_path: undefined, default_transaction_read_only: undefined }),
    ...(isWalsender && { replication: 'database' }),
  });
  // If an idle connection breaks, the next query fails.
  client.on('error', () => undefined);
  try {
    await client.connect();
    await client.query(`SET search_path = ${OWN_SEARCH_PATH}`);
  } catch (error) {
    await client.end();
    throw error;
  }
  return client;
}
