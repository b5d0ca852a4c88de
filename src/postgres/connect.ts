import type { Config } from '../config/schema.ts';
import { clientConfig } from './client-config.ts';
import { ControlClient } from './control-client.ts';
import type { OwnSettings } from './own-session.ts';

/** Connects to a database of this node's PostgreSQL, under the proxy's role. */
export async function connect(
  { postgres }: Pick<Config, 'postgres'>,
  database: string,
  applicationName: string,
  settings?: OwnSettings,
): Promise<ControlClient> {
  const { host, port, user, password } = postgres;
  const { ssl, passwords } = clientConfig(postgres);
  const client = new ControlClient({ host, port, user, password, passwords, ssl, database, applicationName }, settings);
  await client.connect();
  return client;
}
