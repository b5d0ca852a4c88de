import { parseGid } from '../../../commit/gid.ts';
import { errorCode } from '../../../postgres/errors.ts';
import { faultPoint } from '../../../runtime/fault-points.ts';
import type { LogIndex } from '../../../runtime/ids.ts';
import { literal, quote } from '../../../runtime/sql-text.ts';
import { CommitProgress } from '../../../commit/core/commit-progress.ts';
import { persistCommitted, readCommitPositions } from '../../../replication/commit/commit-origins.ts';
import { ControlClient } from '../../../postgres/control-client.ts';
import { findDeparted, forgetDeparted } from '../../../replication/databases/departed-databases.ts';
import { findDatabases, forgetKey, markFormer, recordKey } from '../../../replication/databases/known-databases.ts';
import { APPLICATION_NAME } from '../../../replication/commit/origins.ts';
import { findRoles, PARAMETER_ACLS } from './found-roles.ts';
import type { CopyHeader } from './frames.ts';
import { copyName, oldName } from './names.ts';
import { alignOwnPassword, alignParameters, alignRoles, surplusRoles, UNFINISHED, type ParameterAcl } from './roles.ts';
import type { TargetServer } from './target-server.ts';

/** The timeout and the polling interval, in milliseconds, for terminating the sessions of a database. */
const END_TIMEOUT = 30_000;
const POLL_INTERVAL = 100;
const DEPENDENT_OBJECTS = '2BP01';

async function withClient(server: TargetServer, database: string, work: (client: ControlClient) => Promise<void>) {
  const client = new ControlClient({ ...server.server, database, applicationName: `${APPLICATION_NAME} copy` });
  client.on('error', () => undefined);
  await client.connect();
  try {
    await client.ask('SET synchronous_commit = on');
    await work(client);
  } finally {
    await client.end();
  }
}

/** Returns the databases whose names end in `suffix`. */
async function databasesEndingIn(client: ControlClient, suffix: string): Promise<string[]> {
  const { rows } = await client.ask<{ name: string }>(
    'SELECT datname AS name FROM pg_catalog.pg_database WHERE pg_catalog.right(datname, $2) = $1',
    [suffix, suffix.length],
  );
  return rows.map(({ name }) => name);
}

/**
 * Deletes the disabled subscriptions of database $1 directly from the catalogs. PostgreSQL refuses to drop a database
 * with subscriptions, and DROP SUBSCRIPTION would drop the publisher's slot, which the cluster still uses.
 */
const DELETE_SUBSCRIPTIONS = `
WITH gone AS (
  DELETE FROM pg_catalog.pg_subscription s USING pg_catalog.pg_database d
  WHERE d.oid = s.subdbid AND d.datname = $1 AND NOT s.subenabled RETURNING s.oid
), owned AS (
  DELETE FROM pg_catalog.pg_shdepend p USING gone
  WHERE p.classid = 'pg_catalog.pg_subscription'::pg_catalog.regclass AND p.objid = gone.oid
)
SELECT pg_catalog.pg_replication_origin_drop(o.roname) FROM gone
JOIN pg_catalog.pg_replication_origin o ON o.roname = 'pg_' || gone.oid`;

/** Drops the staging databases of an incomplete copy, and the roles that were created for them. */
export async function dropCopies(server: TargetServer): Promise<void> {
  await withClient(server, server.maintenance, async (client) => {
    for (const name of await databasesEndingIn(client, copyName(''))) {
      await client.ask(DELETE_SUBSCRIPTIONS, [name]);
      await client.ask(`ALTER DATABASE ${quote(name)} IS_TEMPLATE false`);
      await client.ask(`DROP DATABASE ${quote(name)} WITH (FORCE)`);
    }
    const { rows } = await client.ask<{ name: string }>(
      `SELECT rolname AS name FROM pg_catalog.pg_roles WHERE pg_catalog.shobj_description(oid, 'pg_authid') = $1`,
      [UNFINISHED],
    );
    for (const { name } of rows) await client.ask(`DROP ROLE ${quote(name)}`);
  });
}

/**
 * Replaces the local databases with those of a complete copy, and makes the roles match the donor's. The proxy must not
 * be running. After a failure or interruption at any point, another call resumes the work.
 *
 * The first database is replaced before the others, because its copy contains the donor's identity. If the swap stops
 * halfway, this node's proxy finds another node's identity, and refuses to use the partly replaced server.
 */
export async function swapDatabases(server: TargetServer, header: CopyHeader, time: string): Promise<void> {
  const { index, roles, memberships, settings, databases, keys, former } = header;
  const { maintenance } = server;
  await withClient(server, maintenance, async (client) => {
    const obsolete = await findObsolete(server, client, header);
    if (obsolete.includes(maintenance))
      throw new Error(
        `the cluster has dropped or renamed database "${maintenance}", through which the copy is installed: drop ` +
          'it directly on this server, and create an empty database of that name there',
      );
    await refuseForeignPrepared(client, [...databases, ...obsolete]);
    for (const name of databases) await recordLogIndex(client, name, index);
    for (const name of databases.filter((one) => one !== maintenance)) {
      await replace(server, client, name, time);
      faultPoint('copy.first-replaced');
    }
  });
  // A retry of this function connects to the database `maintenance`, so a database of that name must always exist. One
  // transaction therefore renames both the old database and the copy that takes its name.
  if (databases.includes(maintenance))
    await withClient(server, databases[0], async (client) => {
      await client.ask('BEGIN');
      await replace(server, client, maintenance, time);
      await client.ask('COMMIT');
    });
  await withClient(server, maintenance, async (client) => {
    for (const [at, name] of databases.entries())
      if (keys[at] !== name) await recordKey(client, { key: keys[at], name });
    for (const name of await findObsolete(server, client, header)) await retire(server, client, name, time);
    await forgetDeparted(client);
    await dropObsoleteOrigins(client);
    for (const name of former) await markFormer(client, name);
    await client.ask('BEGIN');
    for (const statement of alignRoles(roles, header.grants ?? memberships, settings, await findRoles(client)))
      await client.ask(statement);
    const { rows: found } = await client.ask<ParameterAcl>(PARAMETER_ACLS);
    for (const statement of alignParameters(header.parameters, found)) await client.ask(statement);
    const { user, passwords } = server.server;
    for (const statement of await alignOwnPassword(roles, user, passwords?.refresh())) await client.ask(statement);
    await client.ask('COMMIT');
  });
}

/** Selects the databases among $1 that the proxy has replicated. Only those have a committer's replication origin. */
const REPLICATED = `
SELECT d.datname AS name FROM pg_catalog.pg_database d WHERE d.datname = ANY ($1) AND EXISTS (
  SELECT FROM pg_catalog.pg_replication_origin o
  WHERE pg_catalog.starts_with(o.roname, 'pgmm_commit_' || d.oid || '_'))`;

/**
 * Returns the local databases that the cluster has dropped or renamed during this node's absence.
 *
 * Unreplicated local databases must be left out. A replicated database normally has a key stored on this server: a
 * permanent identifier that survives renames. A database that predates the cluster has no stored key. It counts as
 * replicated if the cluster knows its name and it also has the proxy's replication origin. `pgmm leave` replaces
 * both records with a mark.
 */
async function findObsolete(
  { cluster, supersedes = [] }: TargetServer,
  client: ControlClient,
  { databases, keys, former }: CopyHeader,
): Promise<string[]> {
  const { rows } = await client.ask<{ name: string }>(REPLICATED, [[...keys, ...former]]);
  const keyed = (await findDatabases(client)).present.filter(({ key }) => key !== undefined);
  const departed = await findDeparted(client, [cluster, ...supersedes]);
  const replicated = new Set([...[...rows, ...keyed].map(({ name }) => name), ...departed]);
  return [...replicated].filter((name) => !databases.includes(name));
}

interface Database {
  readonly oid: string;
  readonly allowed: boolean;
}

async function find(client: ControlClient, name: string): Promise<Database | undefined> {
  const { rows } = await client.ask<Database>(
    'SELECT oid::pg_catalog.text AS oid, datallowconn AS allowed FROM pg_catalog.pg_database WHERE datname = $1',
    [name],
  );
  return rows.at(0);
}

/**
 * Stores the copy's log index in the database's replication origin, so that the node catches up from there. The
 * replication origin is named after the database's OID, so it stays valid when the database gets its final name.
 */
async function recordLogIndex(client: ControlClient, name: string, index: LogIndex): Promise<void> {
  const database = (await find(client, copyName(name))) ?? (await find(client, name));
  if (database === undefined) throw new Error(`could not find database "${name}" or its copy`);
  const { highest } = new CommitProgress([...(await readCommitPositions(client, database.oid)).values()]);
  if (index > highest) await persistCommitted(client, database.oid, index);
}

async function replace(server: TargetServer, client: ControlClient, name: string, time: string): Promise<void> {
  const copy = copyName(name);
  if ((await find(client, copy)) === undefined) return;
  await retire(server, client, name, time);
  await endSessions(client, copy);
  await client.ask(`ALTER DATABASE ${quote(copy)} RENAME TO ${quote(name)}`);
}

const HAS_OBJECTS = `SELECT FROM pg_catalog.pg_depend WHERE objid >= 16384
  UNION ALL SELECT FROM pg_catalog.pg_largeobject_metadata LIMIT 1`;
/** The COMMENT on a replaced database that was empty. Such a database is dropped even if old data is to be kept. */
const EMPTY = 'pgmm: was empty';
const WAS_EMPTY = `SELECT FROM pg_catalog.pg_database
  WHERE datname = $1 AND pg_catalog.shobj_description(oid, 'pg_database') = ${literal(EMPTY)}`;

async function retire(server: TargetServer, client: ControlClient, name: string, time: string): Promise<void> {
  const former = await find(client, name);
  if (former === undefined) return;
  if (former.allowed)
    await withClient(server, name, async (inside) => {
      await rollBackPrepared(inside);
      if ((await inside.ask(HAS_OBJECTS)).rowCount === 0)
        await client.ask(`COMMENT ON DATABASE ${quote(name)} IS ${literal(EMPTY)}`);
    });
  await client.ask(`ALTER DATABASE ${quote(name)} WITH ALLOW_CONNECTIONS false IS_TEMPLATE false`);
  await endSessions(client, name);
  await dropSlots(client, name);
  await forgetKey(client, name);
  await forgetDeparted(client, former.oid);
  await client.ask(`ALTER DATABASE ${quote(name)} RENAME TO ${quote(oldName(name, time))}`);
}

/**
 * Rejects if one of the databases has a transaction that was prepared directly on PostgreSQL. Such a transaction
 * prevents renaming the database, and the proxy must not decide its outcome.
 */
export async function refuseForeignPrepared(client: ControlClient, databases: readonly string[]): Promise<void> {
  const { rows } = await client.ask<{ gid: string; database: string }>(
    'SELECT gid, database FROM pg_catalog.pg_prepared_xacts WHERE database = ANY ($1)',
    [databases],
  );
  const foreign = rows.find(({ gid }) => parseGid(gid) === undefined);
  if (foreign !== undefined)
    throw new Error(`transaction "${foreign.gid}" is prepared in database "${foreign.database}": finish it first`);
}

/**
 * Rolls back the cluster's prepared transactions in a database that is being replaced. That is safe, because their
 * outcomes are in the decision log and this database is no longer used.
 */
async function rollBackPrepared(client: ControlClient): Promise<void> {
  const { rows } = await client.ask<{ gid: string }>(
    'SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database()',
  );
  for (const { gid } of rows) await client.ask(`ROLLBACK PREPARED ${literal(gid)}`);
}

/** Drops the proxy's replication slots in a replaced database, which would otherwise retain WAL forever. */
async function dropSlots(client: ControlClient, database: string): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_drop_replication_slot(slot_name) FROM pg_catalog.pg_replication_slots
     WHERE database = $1 AND slot_name LIKE 'pgmm\\_%'`,
    [database],
  );
}

async function endSessions(client: ControlClient, database: string): Promise<void> {
  const end = `SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity WHERE datname = $1`;
  for (let waited = 0; ; waited += POLL_INTERVAL) {
    await client.ask('SELECT pg_catalog.pg_stat_clear_snapshot()');
    const { rowCount } = await client.ask(end, [database]);
    if (rowCount === 0) return;
    if (waited >= END_TIMEOUT) throw new Error(`could not terminate the sessions of database "${database}"`);
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL));
  }
}

/**
 * Drops the replication origins of databases that are no longer part of the cluster. Their positions could overstate
 * what this node has committed.
 */
async function dropObsoleteOrigins(client: ControlClient): Promise<void> {
  await client.ask(
    `SELECT pg_catalog.pg_replication_origin_drop(o.roname) FROM pg_catalog.pg_replication_origin o
     LEFT JOIN pg_catalog.pg_database d
       ON d.oid::pg_catalog.text = pg_catalog.substring(o.roname, '^pgmm_[a-z]+_([0-9]+)')
     WHERE o.roname ~ '^pgmm_(left-out|former|listed)_'
       OR (o.roname ~ '^pgmm_(commit|apply|lanes)_[0-9]+' AND (d.oid IS NULL OR NOT d.datallowconn))`,
  );
}

/**
 * Drops the replaced databases and the roles that the donor lacks. With `keepOld`, databases that were not empty stay.
 * Returns a log message for each object that remains.
 */
export async function dropFormer(
  server: TargetServer,
  { roles, databases }: CopyHeader,
  time: string,
  keepOld: boolean,
): Promise<string[]> {
  const left: string[] = [];
  await withClient(server, server.maintenance, async (client) => {
    const suffix = oldName('', time);
    for (const former of await databasesEndingIn(client, suffix)) {
      const name = databases.find((one) => oldName(one, time) === former) ?? former.slice(0, -suffix.length);
      await client.ask(DELETE_SUBSCRIPTIONS, [former]);
      if (keepOld && (await client.ask(WAS_EMPTY, [former])).rowCount === 0)
        left.push(`the former contents of database "${name}" are in "${former}", which accepts no connections`);
      else await client.ask(`DROP DATABASE ${quote(former)}`);
    }
    for (const role of surplusRoles(roles, await findRoles(client))) left.push(...(await dropRole(client, role, time)));
  });
  return left;
}

/**
 * Drops a role, and returns the messages to log. A role that local objects still depend on cannot be dropped, so it is
 * set to NOLOGIN and renamed. That frees its name, which the cluster may later use for a new role.
 */
async function dropRole(client: ControlClient, role: string, time: string): Promise<string[]> {
  if (role.includes('_pgmm_old_')) return [];
  try {
    await client.ask(`DROP ROLE ${quote(role)}`);
    return [];
  } catch (error) {
    if (errorCode(error) !== DEPENDENT_OBJECTS) throw error;
  }
  const name = oldName(role, time);
  await client.ask(`ALTER ROLE ${quote(role)} NOLOGIN`);
  await client.ask(`ALTER ROLE ${quote(role)} RENAME TO ${quote(name)}`);
  return [`role "${role}" does not exist in the cluster, but owns objects here: it was renamed to "${name}"`];
}
