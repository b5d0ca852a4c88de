import type { Config } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

/**
 * Runs `work` for an operator's command on a new connection to this node's PostgreSQL, and then closes the connection.
 */
export async function inDatabase<Result>(
  config: Pick<Config, 'postgres'>,
  database: string,
  work: (client: ControlClient) => Promise<Result>,
): Promise<Result> {
  const client = await connect(config, database, 'pgmm command');
  try {
    return await work(client);
  } finally {
    await client.end();
  }
}
