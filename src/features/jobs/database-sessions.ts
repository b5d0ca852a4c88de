import { setTimeout as sleep } from 'node:timers/promises';
import { PgError } from '../../runtime/errors.ts';
import { plural } from '../../runtime/plural.ts';
import type { WorkSession } from './work-session.ts';

/** Milliseconds to wait for other sessions to leave a database. PostgreSQL itself waits equally long. */
const IN_USE_TIMEOUT = 5000;
const POLL_INTERVAL = 50;

interface Users {
  readonly sessions: number;
  readonly prepared: number;
  /** Transactions of this node's clients that the cluster has not decided yet. */
  readonly undecided: number;
}

/**
 * Matches the sessions that keep database $1 in use. The proxy's own connections do not count, except those that run a
 * client's job. Autovacuum workers do not count either, because PostgreSQL terminates them itself.
 */
const IS_USER = `datname = $1 AND pid <> pg_catalog.pg_backend_pid() AND backend_type <> 'autovacuum worker'
  AND (application_name NOT LIKE 'pgmm%' OR application_name = 'pgmm job')`;

/** Returns the role OIDs of the sessions that DROP DATABASE WITH (FORCE) would terminate. */
export async function rolesIn(session: WorkSession, database: string): Promise<number[]> {
  const rows = await session.run<{ role: number }>(
    `SELECT DISTINCT usesysid AS role FROM pg_catalog.pg_stat_activity WHERE ${IS_USER} AND usesysid IS NOT NULL`,
    [database],
  );
  return rows.map(({ role }) => role);
}

const USERS = `
SELECT (SELECT pg_catalog.count(*) FROM pg_catalog.pg_stat_activity WHERE ${IS_USER})::pg_catalog.int4 AS sessions,
  pg_catalog.count(*) FILTER (WHERE gid NOT LIKE 'pgmm:%')::pg_catalog.int4 AS prepared,
  pg_catalog.count(*) FILTER (WHERE gid LIKE 'pgmm:%' AND pg_catalog.split_part(gid, ':', 3) = $2)::pg_catalog.int4
    AS undecided
FROM pg_catalog.pg_prepared_xacts WHERE database = $1`;

async function pause(session: WorkSession): Promise<void> {
  await sleep(POLL_INTERVAL);
  if (session.isStopped) throw new PgError('57014', 'canceling statement due to user request');
}

/** Builds the error for a database in use, with the same DETAIL as PostgreSQL. */
function inUseError(message: string, { sessions, prepared }: Users, hint?: string): PgError {
  const who = [
    ...(sessions > 0 ? [plural(sessions, 'other session')] : []),
    ...(prepared > 0 ? [plural(prepared, 'prepared transaction')] : []),
  ];
  const verb = sessions + prepared === 1 ? 'is' : 'are';
  return new PgError('55006', message, { detail: `There ${verb} ${who.join(' and ')} using the database.`, hint });
}

/**
 * Waits until no client of this node has a session or an unfinished transaction in the database. New clients are
 * already blocked (`ServerObjects.blockClients`). Rejects with `message` if the database is still in use after the
 * timeout. With `force`, the sessions are terminated.
 */
export async function waitUntilUnused(
  session: WorkSession,
  database: string,
  { message, force, hint }: { readonly message: string; readonly force: boolean; readonly hint?: string },
): Promise<void> {
  const { node } = session.server;
  const began = performance.now();
  for (;;) {
    if (force) await terminateClientSessions(session, database);
    // Count the proxy's own running transactions before the prepared transactions. A running transaction can end with
    // an unknown outcome and stay prepared. If that happened between the two counts, the opposite order would miss it.
    const ownWrites = session.server.ownWritesIn(database);
    const [found] = await session.run<Users>(USERS, [database, String(node)]);
    const users = { ...found, prepared: found.prepared + session.server.clientPreparedIn(database) };
    if (users.sessions + users.prepared + users.undecided + ownWrites === 0) return;
    if (users.sessions + users.prepared > 0 && performance.now() - began > IN_USE_TIMEOUT)
      throw inUseError(message, users, users.prepared === 0 && !force ? hint : undefined);
    await pause(session);
  }
}

async function terminateClientSessions(session: WorkSession, database: string): Promise<void> {
  await session.run(`SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity WHERE ${IS_USER}`, [
    database,
  ]);
}

/**
 * On a follower, terminates each session of a database when it is idle, or when the replay is overdue. Returns when
 * none is left.
 */
export async function dismissReaders(session: WorkSession, database: string): Promise<void> {
  const { readers } = session;
  if (readers === undefined) return;
  const DISMISS = `SELECT CASE WHEN $2 OR state = 'idle' THEN pg_catalog.pg_terminate_backend(pid) END
    FROM pg_catalog.pg_stat_activity WHERE ${IS_USER}`;
  while ((await session.run(DISMISS, [database, readers.areOverdue()])).length > 0) await pause(session);
}

/**
 * Disconnects all clients and the proxy from a database. Called once all nodes have agreed to the job. The proxy
 * disconnects only when no prepared transactions remain in the database, because it has to commit or roll back each of
 * them.
 */
export async function vacate(session: WorkSession, database: string): Promise<void> {
  const PREPARED = 'SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = $1 LIMIT 1';
  do {
    await terminateClientSessions(session, database);
  } while (await pauseIfFound(session, PREPARED, database));
  await session.server.disconnectFrom(database);
  await terminateAllSessions(session, database);
}

/**
 * Terminates every session in a database, including the proxy's, and waits until they have exited. A backend that waits
 * for a replication slot does not notice that the proxy has closed its connection, and would block DROP DATABASE.
 */
export async function terminateAllSessions(session: WorkSession, database: string): Promise<void> {
  const END = 'SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity WHERE datname = $1';
  while (await pauseIfFound(session, END, database));
}

async function pauseIfFound(session: WorkSession, sql: string, database: string): Promise<boolean> {
  const isFound = (await session.run(sql, [database])).length > 0;
  if (isFound) await pause(session);
  return isFound;
}
