import type { Config } from '../../config/schema.ts';
import { connect } from '../../postgres/connect.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

/** Runs an operator's command on a connection of its own to this node's PostgreSQL. */
export async function inDatabase<Result>(
  config: Config,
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
