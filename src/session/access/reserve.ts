import type { Socket } from 'node:net';
import type { PgError } from '../../runtime/errors.ts';
import { fatal } from '../frontend/startup.ts';
import type { Authentication } from './authentication.ts';
import { SESSIONS, type ConnectionCounters } from './limits.ts';

/**
 * The connections that PostgreSQL reserves, and a client's right to them. The proxy admits as many beyond
 * `session.max_connections`. `pgmm check` requires room for them in addition to the proxy's own connections.
 */
export interface Reserve {
  /** The server's superuser_reserved_connections. */
  readonly forSuperusers: number;
  /** The server's reserved_connections, which exists from PostgreSQL 16 on. */
  readonly forPrivileged: number | undefined;
  readonly isSuperuser: boolean;
  /** Whether the role has the privileges of pg_use_reserved_connections. */
  readonly isPrivileged: boolean;
}

export const NO_RESERVE: Reserve = { forSuperusers: 0, forPrivileged: 0, isSuperuser: false, isPrivileged: false };

/**
 * Milliseconds in which a client on a reserved connection must authenticate. Until then, the client has only named a
 * role that may use the reserve.
 */
const RESERVED_LOGIN_TIMEOUT = 5000;

/** Returns the number of sessions at which the client is refused. `limit` is `session.max_connections`. */
const limitWith = ({ forSuperusers, forPrivileged = 0, isSuperuser, isPrivileged }: Reserve, limit: number): number =>
  limit + (isSuperuser ? forSuperusers : 0) + (isSuperuser || isPrivileged ? forPrivileged : 0);

/** Returns an error if the proxy has no room for the client. */
export function checkRoom(counters: ConnectionCounters, reserve: Reserve, limit: number): PgError | undefined {
  return counters.isFull(SESSIONS, limitWith(reserve, limit)) ? limitError(counters, reserve, limit) : undefined;
}

/** Counts the client among the sessions, or returns an error if there is no room for it. */
export function takeSession(
  counters: ConnectionCounters,
  reserve: Reserve,
  limit: number,
  { socket, authentication }: { readonly socket: Socket; readonly authentication: Authentication },
): PgError | undefined {
  if (counters.take(SESSIONS, limit)) return undefined;
  if (!counters.take(SESSIONS, limitWith(reserve, limit))) return limitError(counters, reserve, limit);
  setTimeout(() => {
    if (!authentication.isComplete) socket.destroy();
  }, RESERVED_LOGIN_TIMEOUT).unref();
  return undefined;
}

/** Returns the error for a client that has reached its limit, in the words of the server's version. */
function limitError(counters: ConnectionCounters, reserve: Reserve, limit: number): PgError {
  const { forSuperusers, forPrivileged = 0, isSuperuser, isPrivileged } = reserve;
  const error = (message: string): PgError =>
    fatal('53300', message, { hint: "The proxy's limit is session.max_connections." });
  const reservedFor = (roles: string): PgError => error(`remaining connection slots are reserved for ${roles}`);
  if (isSuperuser || counters.isFull(SESSIONS, limit + forPrivileged + forSuperusers))
    return error('sorry, too many clients already');
  if (reserve.forPrivileged === undefined) return reservedFor('non-replication superuser connections');
  return isPrivileged || forPrivileged === 0 || counters.isFull(SESSIONS, limit + forPrivileged)
    ? reservedFor('roles with the SUPERUSER attribute')
    : reservedFor('roles with privileges of the "pg_use_reserved_connections" role');
}
