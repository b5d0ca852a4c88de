import type pg from 'pg';
import type { PostgresConfig } from '../../config/schema.ts';
import { warning, type CheckResult } from './result.ts';

/** Warns if `client` has logged in with an earlier password instead of the configured one. */
export function checkPassword(client: pg.Client, { user, password }: PostgresConfig): CheckResult[] {
  if (!password || client.password === password) return [];
  return [
    warning(
      'password',
      `role ${quoteIdentifier(user)} has an earlier password, not the configured one`,
      `When all nodes have the new password, set it through a proxy, in psql: \\password ${quoteIdentifier(user)}`,
    ),
  ];
}

/** Returns the pg_hba.conf line that would allow the proxy to connect to `database`. */
export function hbaLine({ host, user, ssl }: PostgresConfig, database: string): string {
  if (host.startsWith('/')) return `local  ${quoteIdentifier(database)}  ${quoteIdentifier(user)}  scram-sha-256`;
  const loopback = ['localhost', '127.0.0.1', '::1'].includes(host);
  const address = loopback ? 'samehost' : "<the proxy's address>/32";
  const type = ssl === 'disable' ? 'host' : 'hostssl';
  return `${type}  ${quoteIdentifier(database)}  ${quoteIdentifier(user)}  ${address}  scram-sha-256`;
}

/** Returns the advice for the operator after a failed connection attempt. */
export function connectionFix(error: unknown, postgres: PostgresConfig, database: string): string {
  const { user, host, port } = postgres;
  switch ((error as { code?: string }).code) {
    case 'ECONNREFUSED':
    case 'ENOENT':
    case 'ETIMEDOUT':
    case 'ENOTFOUND':
    case 'EHOSTUNREACH':
      return `Start PostgreSQL, or correct postgres.host (${host}) and postgres.port (${port}).`;
    case '28P01':
      return `Set postgres.password or postgres.password_file to the password of role ${quoteIdentifier(user)}.`;
    case '28000':
      return `Add to pg_hba.conf, then SELECT pg_reload_conf();\n  ${hbaLine(postgres, database)}`;
    case '3D000':
      return 'Set postgres.database to a database that this server has.';
    case '53300':
      return 'Raise max_connections, or lower session.max_connections.';
    case '57P03':
      return 'Wait until PostgreSQL has started.';
    default:
      return /password|SASL|SCRAM/.test((error as Error).message)
        ? 'Set postgres.password or postgres.password_file.'
        : `Test the connection with: psql -h ${host} -p ${port} -U ${user} ${database}`;
  }
}

/** Quotes an identifier if necessary, in a form that is valid both in SQL and in pg_hba.conf. */
export const quoteIdentifier = (name: string): string =>
  /^[a-z_][a-z0-9_]*$/.test(name) ? name : `"${name.replaceAll('"', '""')}"`;
