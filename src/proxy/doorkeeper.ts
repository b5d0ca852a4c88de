import { IdentityFile } from '../cluster/identity/identity.ts';
import { clientConfig } from '../postgres/client-config.ts';
import { OWN_SEARCH_PATH } from '../postgres/own-session.ts';
import { encryptsSessions, type Config } from '../config/schema.ts';
import type { Logger } from '../runtime/log.ts';
import { adviseOnRules } from '../session/access/advice.ts';
import type { Advice } from '../session/access/advice.ts';
import { HbaDoorkeeper } from '../session/access/doorkeeper.ts';
import type { Unlisted } from '../session/access/verdict.ts';
import { ServerConnection } from '../postgres/connection.ts';

/** What judges clients by the setting `access` and this node's pg_hba.conf. */
export function createDoorkeeper(config: Config, log: Logger): HbaDoorkeeper {
  return new HbaDoorkeeper({
    connect: () => connectToAsk(config),
    unlisted: unlistedClients(config),
    log,
    ownRules: () => config.access,
    encryptsSessions: encryptsSessions(config),
    sessionHost: config.postgres.sessionHost,
    changed: () => {
      examineAccess(config, log).catch((error: unknown) => {
        log.error(`pg_hba.conf has changed: ${(error as Error).message}`);
      });
    },
  });
}

/**
 * Rejects where pg_hba.conf would be a promise to clients that their connections through this proxy break. A PostgreSQL
 * that can't be asked yet is none: each client is judged when it comes.
 */
export async function examineAccess(config: Config, log: Logger): Promise<void> {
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

/** What is to be said of this node's pg_hba.conf. Rejects where PostgreSQL can't be asked. */
export async function adviseOnAccess(config: Config): Promise<Advice[]> {
  const connection = await connectToAsk(config);
  try {
    return await adviseOnRules(connection, config, unlistedClients(config));
  } finally {
    connection.end();
  }
}

/**
 * A connection for questions about pg_hba.conf. It stays open between them, whatever the server does with idle ones.
 */
async function connectToAsk({ postgres, keepalive }: Config): Promise<ServerConnection> {
  const { password, ssl } = clientConfig(postgres);
  const connection = await ServerConnection.connect({
    host: postgres.host,
    port: postgres.port,
    user: postgres.user,
    database: postgres.database,

    password: typeof password === 'string' ? password : undefined,
    ssl,
    keepalive,
    applicationName: 'pgmm access',
    settings: {
      search_path: undefined,
      client_min_messages: 'error',
      statement_timeout: '10s',
    },
  });
  // Not at the beginning: an event trigger on login would not find its tables, and its error would come in the place of
  // the advice to drop it.
  await connection.query(`SET search_path = ${OWN_SEARCH_PATH}`);
  return connection;
}

/** An installation that is older than the question goes on as it was, as far as that asks for a password. */
function unlistedClients({ session, dataDir }: Config): Unlisted {
  const own = new IdentityFile(dataDir).current;
  return session.unlistedClients ?? (own === undefined || own.judgesClients === true ? 'refuse' : 'password');
}
