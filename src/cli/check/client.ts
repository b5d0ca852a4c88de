import type pg from 'pg';
import { LosslessClient } from '../../postgres/encoding/lossless-client.ts';
import type { Config } from '../../config/schema.ts';
import { clientConfig } from '../../postgres/client-config.ts';
import { OWN_SEARCH_PATH, startupOptions } from '../../postgres/own-session.ts';

/**
 * Opens a connection for `pgmm check`. It differs from the proxy's own connections in two ways:
 * - default_transaction_read_only is not overridden, because the check must see the server's value.
 * - search_path is set only after login. A login event trigger could fail under the proxy's search_path, and the check
 *   could then not connect to report that trigger.
 */
export async function connectToCheck({ postgres }: Config, database?: string, isWalsender = false): Promise<pg.Client> {
  const client = new LosslessClient({
    ...clientConfig(postgres, database),
    options: startupOptions({ search_path: undefined, default_transaction_read_only: undefined }),
    ...(isWalsender && { replication: 'database' }),
  });
  // An error on an idle connection can be ignored here, because the next query then fails.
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
