import { clientConfig } from '../postgres/client-config.ts';
import { OWN_SEARCH_PATH } from '../postgres/own-session.ts';
import { encryptsSessions, type Config } from '../config/schema.ts';
import type { Logger } from '../runtime/log.ts';
import { adviseOnRules } from '../session/access/advice.ts';
import type { Advice } from '../session/access/advice.ts';
import { HbaAccessCheck } from '../session/access/access-check.ts';
import { ServerConnection } from '../postgres/connection.ts';

/** Creates the access check, which admits or refuses clients by the `access` setting and this node's pg_hba.conf. */
export function createAccessCheck(config: Config, log: Logger): HbaAccessCheck {
  return new HbaAccessCheck({
    connect: () => connectForAccessCheck(config),
    unlisted: config.session.unlistedClients,
    log,
    ownRules: () => config.access,
    encryptsSessions: encryptsSessions(config),
    sessionHost: config.postgres.sessionHost,
    changed: () => {
      validateHbaRules(config, log).catch((error: unknown) => {
        log.error(`pg_hba.conf has changed: ${(error as Error).message}`);
      });
    },
  });
}

/**
 * Checks pg_hba.conf, logs warnings, and rejects if the file's rules cannot be honored for connections through this
 * proxy. An unreachable PostgreSQL is not an error, because each client is checked again when it connects.
 */
export async function validateHbaRules(config: Config, log: Logger): Promise<void> {
  let advice: readonly Advice[];
  try {
    advice = await adviseOnAccess(config);
  } catch (error) {
    log.warn(`could not read pg_hba.conf yet: ${(error as Error).message}`);
    return;
  }
  for (const { status, found } of advice) if (status === 'warning') log.warn(`pg_hba.conf: ${found}`);
  const failures = advice.filter(({ status }) => status === 'failed');
  if (failures.length > 0)
    throw new Error(failures.map(({ found, cure }) => `pg_hba.conf: ${found}. ${cure}`).join('\n'));
}

/** Returns the findings about this node's pg_hba.conf. Rejects if PostgreSQL cannot be queried. */
export async function adviseOnAccess(config: Config): Promise<Advice[]> {
  const connection = await connectForAccessCheck(config);
  try {
    return await adviseOnRules(connection, config, config.session.unlistedClients);
  } finally {
    connection.end();
  }
}

/**
 * Opens a connection for queries about pg_hba.conf. The server's idle timeouts do not apply to it, so it stays open
 * between queries.
 */
async function connectForAccessCheck({ postgres, keepalive }: Config): Promise<ServerConnection> {
  const { password, passwords, ssl } = clientConfig(postgres);
  const connection = await ServerConnection.connect({
    host: postgres.host,
    port: postgres.port,
    user: postgres.user,
    database: postgres.database,
    password: typeof password === 'string' ? password : undefined,
    passwords,
    ssl,
    keepalive,
    applicationName: 'pgmm access',
    settings: {
      search_path: undefined,
      // The access check writes nothing, and must see the server's value.
      default_transaction_read_only: undefined,
      client_min_messages: 'error',
      statement_timeout: '10s',
    },
  });
  // Set search_path only after login. In the startup packet, it would make a user's login event trigger fail to find
  // its tables. The operator would then see that failure, and never the proxy's advice to drop the trigger.
  await connection.query(`SET search_path = ${OWN_SEARCH_PATH}`);
  return connection;
}
