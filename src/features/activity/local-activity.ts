import type { ActivityAnswer, ActivityRequest } from '../../cluster/messages.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { ClientAddress } from '../../ports/other-sessions.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { readStatements } from './statements.ts';

/** The waits that PostgreSQL does not see, or attributes to a backend of the proxy. */
export interface ProxyWaits {
  readonly self: NodeId;
  readonly tables: () => readonly Wait[];
  /** The edges from a backend to the advisory lock that it wants, and from a lock to the backends that block it. */
  readonly advisory: () => Iterable<readonly [number | string, number | string]>;
  /** Returns the session whose locks a stand-in holds, or undefined for any other backend. */
  readonly behindStandIn: (pid: number) => Omit<Wait, 'pid'> | undefined;
}

interface Wait {
  readonly pid: number;
  readonly blockingNode: number | undefined;
  readonly blockingPid: number | undefined;
}

/** The role is tested too, so that an ordinary role cannot hide behind an application_name. */
const SESSIONS = `pg_stat_activity WHERE (application_name LIKE 'pgmm%' AND usename = session_user) IS NOT TRUE`;

type Addresses = ReadonlyMap<number, ClientAddress>;

/** The addresses in $1 that the current user may see. PostgreSQL hides the port of every other session. */
const ADDRESSES = `SELECT pid, c.address AS client_addr, c.port AS client_port
  FROM json_to_recordset($1) c (pid integer, address inet, port integer) JOIN pg_stat_get_activity(NULL) s USING (pid)
  WHERE s.client_port IS NOT NULL`;

/** The query text is limited because the answer shares a link with heartbeats. */
const ACTIVITY = `SELECT pid, datname, usename, application_name, backend_type, backend_start, xact_start, query_start,
  state_change, state, wait_event_type, wait_event, left(query, 2048) AS query,
  CASE WHEN a.pid IS NULL THEN s.client_addr ELSE a.client_addr END AS client_addr,
  CASE WHEN a.pid IS NULL THEN s.client_hostname END AS client_hostname,
  CASE WHEN a.pid IS NULL THEN s.client_port ELSE a.client_port END AS client_port
  FROM (SELECT * FROM ${SESSIONS}) s LEFT JOIN (${ADDRESSES}) a USING (pid)`;

const LOCK_WAITS = `SELECT pid, unnest(pg_blocking_pids(pid)) AS blocker
  FROM (SELECT DISTINCT pid FROM pg_locks WHERE NOT granted) waiting`;

async function asJson(client: ControlClient, query: string, values: unknown[] = []): Promise<string> {
  const sql = `SELECT coalesce(json_agg(q), '[]')::text AS json FROM (${query}) q`;
  return (await client.ask<{ json: string }>(sql, values)).rows[0].json;
}

const toJson = (addresses: Addresses): string =>
  JSON.stringify([...addresses].map(([pid, address]) => ({ pid, ...address })));

/** Runs `read` with a role as the current user. Only built-in functions may run, because they cannot reset the role. */
async function asRole(client: ControlClient, role: string, read: () => Promise<string>): Promise<string> {
  await client.ask('BEGIN READ ONLY');
  await client.ask(`SELECT set_config('role', $1, true)`, [role]);
  const rows = await read();
  await client.ask('ROLLBACK');
  return rows;
}

/** Returns the addresses of this node's clients that a role may see, as a JSON array. */
export function readAddresses(client: ControlClient, role: string, addresses: Addresses): Promise<string> {
  const query = `SELECT *, true AS "isHere" FROM (${ADDRESSES}) a`;
  return asRole(client, role, () => asJson(client, query, [toJson(addresses)]));
}

async function blockers(client: ControlClient, { self, tables, advisory, behindStandIn }: ProxyWaits): Promise<string> {
  const { rows } = await client.ask<{ pid: number; blocker: number }>(LOCK_WAITS);
  return JSON.stringify([
    ...rows.map(({ pid, blocker }) => ({ pid, blockingNode: self, blockingPid: blocker, ...behindStandIn(blocker) })),
    ...tables().map(({ pid, blockingNode, blockingPid }) => ({ pid, blockingNode, blockingPid })),
    ...[...advisory()].map(([from, to]) =>
      typeof from === 'number' ? { pid: from, wants: to } : { pid: to, blocks: from },
    ),
  ]);
}

/**
 * Returns the backend that a process ID means. `moved` lists the backends whose clients got that ID at login. Any
 * client can claim so, so it counts only if no process has the ID, and no other client claims it.
 */
export async function backendOf(client: ControlClient, pid: number, moved: readonly number[]): Promise<number> {
  if (moved.length !== 1) return pid;
  return (await client.ask('SELECT FROM pg_stat_get_activity($1)', [pid])).rowCount === 0 ? moved[0] : pid;
}

export async function readSharedObjects(client: ControlClient): Promise<ActivityAnswer> {
  return (await client.ask<{ rows: string }>('SELECT multimaster.shared_objects()::text AS rows')).rows[0];
}

export async function recordRowVersions(
  client: ControlClient,
  tables: readonly string[] | undefined,
  isOwn: boolean,
): Promise<string> {
  await client.ask('SELECT multimaster.record_row_versions($1, $2)', [tables, isOwn]);
  return '[]';
}

/**
 * Performs a request on this node's server, and returns a JSON array of rows. The request's role is the current user,
 * so that PostgreSQL applies its own rules. `isHere` is true if the backend that asks could signal the process itself.
 */
export async function perform(
  client: ControlClient,
  request: ActivityRequest & { readonly action: Exclude<ActivityRequest['action'], 'vacuum'> },
  { waits, addresses, isHere }: { readonly waits: ProxyWaits; readonly addresses: Addresses; readonly isHere: boolean },
): Promise<string> {
  const { action, role, pid } = request;
  // Every role may learn whether a process ID exists: pg_cancel_backend() reveals it.
  if (action === 'find') {
    const found = `SELECT pid, $2::boolean AS "isHere" FROM ${SESSIONS}
      AND backend_type = 'client backend' AND pid = $1`;
    return await asJson(client, found, [pid, isHere]);
  }
  if (action === 'positions') {
    const sql = 'SELECT multimaster.known_positions($1) AS json';
    return (await client.ask<{ json: string }>(sql, [request.sequences])).rows[0].json;
  }
  if (action === 'row versions') return await recordRowVersions(client, request.tables, false);
  if (action === 'statements') return await readStatements(client, role);
  const actions = {
    activity: () => asJson(client, ACTIVITY, [toJson(addresses)]),
    blockers: () => blockers(client, waits),
    cancel: () => asJson(client, 'SELECT WHERE pg_cancel_backend($1)', [pid]),
    terminate: () => asJson(client, 'SELECT WHERE pg_terminate_backend($1)', [pid]),
  };
  return await asRole(client, role, actions[action]);
}
