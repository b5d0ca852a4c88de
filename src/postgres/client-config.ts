import { readFileSync } from 'node:fs';
import type { ClientConfig } from 'pg';
import { startupOptions } from './own-session.ts';
import type { OwnClientConfig } from './encoding/lossless-client.ts';
import { PASSWORDS } from '../config/own-passwords.ts';
import type { PostgresConfig } from '../config/schema.ts';

/** Returns the node-postgres options for the proxy's own connections to the local PostgreSQL server. */
export function clientConfig(postgres: PostgresConfig, database = postgres.database): OwnClientConfig {
  const { host, port, user, password } = postgres;
  return {
    host,
    port,
    user,
    database,
    ...(password !== undefined && { password }),
    passwords: postgres[PASSWORDS],
    ...(postgres.ssl !== 'disable' && { ssl: tlsOptions(postgres) }),
    application_name: 'pgmm',
    options: startupOptions(),
    connectionTimeoutMillis: 10_000,
  };
}

function tlsOptions({ ssl, sslCaFile }: PostgresConfig): NonNullable<ClientConfig['ssl']> {
  if (ssl === 'require') return { rejectUnauthorized: false };
  return sslCaFile === undefined ? {} : { ca: readFileSync(sslCaFile, 'utf8') };
}
