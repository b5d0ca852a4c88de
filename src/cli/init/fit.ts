import { accessSync, constants, existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { loadConfig, parseConfig } from '../../config/load.ts';
import { adviseOnAccess } from '../../proxy/access-check.ts';
import { configText, type WrittenConfig } from './config-text.ts';
import { postgresOf, type MachineOptions } from './options.ts';
import { refuseUntestedServer } from '../../replication/postgres-identity.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';

/** Throws if the server's major version is untested, unless the configuration or, without one, an option allows it. */
export async function checkMajorVersion(options: MachineOptions): Promise<void> {
  const written = existsSync(options.config) ? loadConfig(options.config).postgres : undefined;
  const postgres = written ?? postgresOf(options);
  const override = written === undefined ? 'specify --allow-untested-version' : undefined;
  await inDatabase({ postgres }, postgres.database, (client) =>
    refuseUntestedServer(client, written ?? options, override),
  );
}

/** Lists the server's settings, and the value of max_connections that ALTER SYSTEM may have overridden. */
const SETTINGS = `SELECT name, setting FROM pg_catalog.pg_settings UNION ALL (
  SELECT 'original_connections', setting FROM pg_catalog.pg_file_settings
  WHERE name = 'max_connections' AND sourcefile NOT LIKE '%/postgresql.auto.conf' ORDER BY seqno DESC LIMIT 1)`;

/**
 * Returns the number of clients that the server is meant for. An earlier `pgmm init` has added the proxy's connections
 * to max_connections. It is recognized by max_prepared_transactions, which it has set to a multiple of the clients.
 */
function clientLimit(settings: ReadonlyMap<string, string>): number {
  const number = (name: string): number => Number(settings.get(name) ?? 0);
  const reserved = number('superuser_reserved_connections') + number('reserved_connections');
  const [current, original] = [number('max_connections') - reserved, number('original_connections') - reserved];
  const nodes = number('max_prepared_transactions') / original;
  return Number.isInteger(nodes) && nodes > 1 ? Math.min(original, current) : current;
}

/**
 * Returns the text of the configuration file, adapted to the PostgreSQL server. The TLS certificate and the connection
 * limit come from the server's settings. Client sessions get the host and SSL mode that cause the fewest problems with
 * pg_hba.conf.
 */
export async function fitToServer(written: WrittenConfig, options: MachineOptions): Promise<string> {
  const postgres = postgresOf(options);
  const { allowUntestedVersion } = options;
  const { rows } = await inDatabase({ postgres }, postgres.database, (client) =>
    client.ask<{ name: string; setting: string }>(SETTINGS),
  );
  const settings = new Map(rows.map(({ name, setting }) => [name, setting]));
  const clients = clientLimit(settings);
  const fitted = { ...written, tls: certificateOf(settings), maxConnections: written.maxConnections ?? clients };

  // Also try the loopback address for client sessions. Debian's pg_hba.conf accepts passwords there, whereas it
  // requires peer authentication on the Unix-domain socket.
  const loopback = { session_host: '127.0.0.1' };
  const hasLoopback =
    postgres.host.startsWith('/') &&
    /\*|localhost|127\.0\.0\.1|0\.0\.0\.0/.test(settings.get('listen_addresses') ?? '');
  const encrypted = settings.get('ssl') === 'on' ? [{ ...loopback, session_ssl: 'require' }] : [];
  let best = { text: '', problems: Infinity };
  for (const sessions of [{}, ...(hasLoopback ? [loopback, ...encrypted] : [])]) {
    const text = configText({ ...fitted, sessions, allowUntestedVersion });
    const advice = await adviseOnAccess(parseConfig(text, 'the new configuration'));
    const problems = advice.reduce((sum, { status }) => sum + (status === 'failed' ? 100 : 1), 0);
    if (problems < best.problems) best = { text, problems };
  }
  return best.text;
}

/**
 * Returns the server's certificate and key files as a value for `listen.tls`. Returns undefined if the proxy cannot use
 * them; `pgmm check` then warns that clients are unencrypted.
 */
function certificateOf(settings: ReadonlyMap<string, string>): object | undefined {
  if (settings.get('ssl') !== 'on' || settings.get('ssl_passphrase_command') !== '') return undefined;
  const directory = settings.get('data_directory') ?? '';
  const [cert, key] = ['ssl_cert_file', 'ssl_key_file'].map((name) => resolve(directory, settings.get(name) ?? ''));
  return [cert, key].every(isReadable) ? { cert_file: cert, key_file: key } : undefined;
}

function isReadable(file: string): boolean {
  try {
    accessSync(file, constants.R_OK);
    return true;
  } catch (error) {
    if (['ENOENT', 'EACCES'].includes((error as NodeJS.ErrnoException).code ?? '')) return false;
    throw error;
  }
}
