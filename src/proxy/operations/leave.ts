import type pg from 'pg';
import { HAS_OWN_SCHEMA, REFUSE_FOREIGN_SCHEMA } from '../../catalog/own-schema.ts';
import { LosslessClient } from '../../postgres/encoding/lossless-client.ts';
import { uninstallCatalog } from '../../catalog/install.ts';
import { LockBudget } from '../../catalog/lock-budget.ts';
import { EVENT_TRIGGERS } from '../../catalog/sql/triggers/event-triggers.ts';
import { clientConfig } from '../../postgres/client-config.ts';
import { RESTORE_LIMITS } from '../../sql/lifted-limit.ts';
import { allNodes, type Config } from '../../config/schema.ts';
import { markDeparted } from '../../replication/databases/departed-databases.ts';
import { findDatabases, pickDatabases } from '../../replication/databases/known-databases.ts';
import { lockDirectory } from '../../runtime/directory-lock.ts';
import { inDatabase } from './own-connection.ts';
import { endPrepared, findPrepared } from './prepared.ts';

/** The name prefix of the proxy's replication slots and origins. */
const NAME_PREFIX = 'pgmm_';

/**
 * Advances each sequence past the values that other nodes may have used. A standalone server knows nothing of
 * reservations and blocks, and would otherwise generate their values again.
 */
async function skipUsedValues(client: pg.Client): Promise<void> {
  const begin = 'BEGIN; SET LOCAL session_replication_role = replica; SET LOCAL search_path = pg_catalog';
  await client.query(begin);
  const budget = new LockBudget(client, () => client.query(`COMMIT; ${begin}`));
  const has = async (table: string): Promise<boolean> =>
    (await client.query(`SELECT WHERE to_regclass('multimaster.${table}') IS NOT NULL`)).rowCount === 1;
  if (await has('sequence_key'))
    await budget.forEach(
      `SELECT c.oid FROM pg_class c WHERE c.relkind = 'S' AND c.relpersistence = 'p'`,
      'multimaster.skip_reserved_values(item::oid)',
    );
  if (await has('sequence_block'))
    await budget.forEach(
      'SELECT DISTINCT c.oid FROM multimaster.sequence_block b JOIN pg_class c ON c.oid = b.sequence WHERE b.used',
      `(SELECT multimaster.put_sequence_to(item::oid, multimaster.next_in_class(u.behind, now.next, now.step), true)
        FROM multimaster.sequence_now(item::oid) now, (
          SELECT max(upper(b.held)), max(upper(b.held)) FILTER (WHERE b.node <> multimaster.own_node())
          FROM multimaster.sequence_block b WHERE b.sequence = item::oid AND b.used
        ) u (behind, behind_others)
        WHERE u.behind_others > now.next)`,
    );
  await client.query('COMMIT');
}

export interface LeaveOptions {
  /** Whether the cluster continues without this node, so that transactions prepared here can safely be rolled back. */
  readonly removed?: boolean;
  readonly dryRun?: boolean;
}

/**
 * Implements `pgmm leave`: removes the proxy's objects from every database, which leaves an ordinary PostgreSQL server
 * with all its data. The proxy must be stopped. `check` runs before the first change, while the lock on `data_dir`
 * keeps a proxy from starting. Returns lines that describe what was done.
 */
export async function leave(
  config: Config,
  { removed = false, dryRun = false }: LeaveOptions = {},
  check?: () => Promise<void>,
): Promise<string[]> {
  const release = lockDirectory(config.dataDir);
  try {
    await check?.();
    const prepared = await findPrepared(config, config.cluster.name);
    if (!removed) refuseInDoubt(prepared.length);
    if (dryRun)
      return [
        `would roll back ${prepared.length} prepared transactions`,
        `would remove the slots, triggers and schema of pgmm from ${config.postgres.host}:${config.postgres.port}`,
      ];
    await endPrepared(config, prepared);
    if (removed || allNodes(config).length > 1) await markReplicated(config);
    return [
      ...(prepared.length === 0 ? [] : [`rolled back ${prepared.length} prepared transactions`]),
      await removeOwnObjects(config),
      `PostgreSQL at ${config.postgres.host}:${config.postgres.port} is an ordinary server now; ` +
        `${config.dataDir} can be deleted`,
      'server settings such as wal_level and max_prepared_transactions remain, as do databases named …_pgmm_old_…',
    ];
  } finally {
    release();
  }
}

/** Records which databases were replicated, because the cluster may continue, and this server may join it again. */
function markReplicated(config: Config): Promise<void> {
  return inDatabase(config, config.postgres.database, async (client) => {
    const names = pickDatabases(await findDatabases(client), config.databases).map(({ name }) => name);
    await markDeparted(client, config.cluster.name, names);
  });
}

/** Removes the proxy's slots, origins, triggers and schemas. Returns a line that names the databases. */
export async function removeOwnObjects(config: Pick<Config, 'postgres'>): Promise<string> {
  const names = await withClient(config, config.postgres.database, async (client) => {
    await dropOwnSlots(client);
    await client.query(RESTORE_LIMITS, [[]]);
    const { rows } = await client.query<{ datname: string }>(
      'SELECT datname FROM pg_catalog.pg_database WHERE datallowconn ORDER BY datname',
    );
    return rows.map(({ datname }) => datname);
  });
  const left: string[] = [];
  for (const name of names) if (await withClient(config, name, uninstall)) left.push(name);
  await withClient(config, config.postgres.database, dropOrigins);
  return left.length === 0 ? 'no database contains objects of pgmm' : `removed from ${left.join(', ')}`;
}

async function withClient<Result>(
  config: Pick<Config, 'postgres'>,
  database: string,
  act: (client: pg.Client) => Promise<Result>,
) {
  const client = new LosslessClient({ ...clientConfig(config.postgres), database, application_name: 'pgmm leave' });
  client.on('error', () => undefined);
  await client.connect();
  try {
    return await act(client);
  } finally {
    await client.end();
  }
}

/** Throws if any transactions are prepared, because only the cluster knows whether other nodes have committed them. */
function refuseInDoubt(prepared: number): void {
  if (prepared === 0) return;
  throw new Error(
    `${prepared} transactions are prepared here, and may be committed on the other nodes: start the proxy again, ` +
      'and stop it when "pgmm status" shows none in doubt; or specify --removed if the cluster continues without ' +
      'this node',
  );
}

/**
 * Drops the proxy's slots. A backend that is advancing a slot does not notice that its proxy has stopped, so it is
 * terminated. A WAL sender does notice; its slot is in use only if some proxy is still running.
 */
export async function dropOwnSlots(client: pg.Client): Promise<void> {
  await client.query(
    `SELECT pg_catalog.pg_terminate_backend(pid, 30000)
     FROM pg_catalog.pg_replication_slots JOIN pg_catalog.pg_stat_activity ON pid = active_pid
     WHERE pg_catalog.starts_with(slot_name, $1) AND backend_type = 'client backend'`,
    [NAME_PREFIX],
  );
  await client.query(
    `SELECT pg_catalog.pg_drop_replication_slot(slot_name) FROM pg_catalog.pg_replication_slots
     WHERE pg_catalog.starts_with(slot_name, $1)`,
    [NAME_PREFIX],
  );
}

async function dropOrigins(client: pg.Client): Promise<void> {
  await client.query(
    `SELECT pg_catalog.pg_replication_origin_drop(roname) FROM pg_catalog.pg_replication_origin
     WHERE pg_catalog.starts_with(roname, $1)`,
    [NAME_PREFIX],
  );
}

/** Removes the proxy's objects from one database. Returns false if they were not installed there. */
async function uninstall(client: pg.Client): Promise<boolean> {
  // Only a superuser can create an event trigger. Without the proxy's, an ordinary role's schema is just left alone.
  const triggers = await client.query(
    'SELECT FROM pg_catalog.pg_event_trigger WHERE evtname OPERATOR(pg_catalog.=) $1',
    [EVENT_TRIGGERS[0].name],
  );
  if (triggers.rowCount === 1) await client.query(REFUSE_FOREIGN_SCHEMA);
  const { rows } = await client.query<{ found: boolean }>(`SELECT ${HAS_OWN_SCHEMA} AS found`);
  if (!rows[0].found) return false;
  await skipUsedValues(client);
  await uninstallCatalog(client);
  return true;
}
