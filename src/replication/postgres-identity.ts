import { hasOwnTable, REFUSE_FOREIGN_SCHEMA } from '../catalog/own-schema.ts';
import { logIndex, parseLsn, type LogIndex, type Lsn } from '../runtime/ids.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { isUntested, untestedRefusal } from '../runtime/postgres-versions.ts';

export interface PostgresIdentity {
  readonly systemIdentifier: string;
  readonly timeline: number;
  /** The log index and the WAL position that were observed to be durable on the server. */
  readonly committed: LogIndex;
  readonly flushed: Lsn;
}

/** The identity and state that were read from a PostgreSQL server. */
export interface FoundPostgres extends PostgresIdentity {
  readonly inRecovery: boolean;
  /** Undefined if the server has never been part of a cluster, or if its first database is a copy; see MARK. */
  readonly mark: Mark | undefined;
}

/** The row of `multimaster.membership`. */
interface Mark {
  readonly cluster: string;
  readonly node: number;
  readonly log: string;
  /**
   * The log to which the data belonged before `pgmm adopt`, until the cluster has recognized that log as its own.
   * It is stored in the server, so that neither a new `data_dir` nor another adoption can erase it.
   */
  readonly ancestor?: string | undefined;
}

/** The log name in a logical copy that has not been adopted yet. */
export const LOG_OF_COPY = 'copy';

/** Separates `log` from `ancestor` in the column `log`. */
const AFTER = ' after ';

/**
 * A copy of the first database alone can contain the mark, as one from CREATE DATABASE or a dump of the first release
 * does. It lacks the replication origins that say which commits the data has, so its mark does not count. It is
 * recognized by another system identifier or, on the same server, by having no part in the server's commits.
 */
const MARK = `
SELECT m.cluster, m.node, m.log FROM multimaster.membership m
WHERE EXISTS (
    SELECT FROM multimaster.installation i, pg_catalog.pg_control_system() c
    WHERE i.system_identifier = c.system_identifier)
  AND (NOT $1 OR EXISTS (
    SELECT FROM pg_catalog.pg_database d, pg_catalog.pg_replication_origin o
    WHERE d.datname = pg_catalog.current_database()
      AND pg_catalog.starts_with(o.roname, 'pgmm_commit_' || d.oid || '_')))`;

interface Row {
  readonly in_recovery: boolean;
  readonly system_identifier: string;
  readonly committed: string | null;
}

const SERVER = `
SELECT pg_catalog.pg_is_in_recovery() AS in_recovery,
  (SELECT system_identifier FROM pg_catalog.pg_control_system())::pg_catalog.text AS system_identifier,
  (SELECT pg_catalog.max(pg_catalog.pg_replication_origin_progress(roname, true)) FROM pg_catalog.pg_replication_origin
   WHERE roname LIKE 'pgmm\\_commit\\_%')::pg_catalog.text AS committed`;

/**
 * The timeline is taken from the current WAL file's name, because pg_control has only that of the last checkpoint. The
 * flush position is used because WAL that is written but not flushed can still be lost.
 */
const WAL = `
SELECT pg_catalog.substr(pg_catalog.pg_walfile_name(flushed), 1, 8) AS timeline, flushed::pg_catalog.text
FROM pg_catalog.pg_current_wal_flush_lsn() flushed`;

const UNTOUCHED = `
SELECT NOT EXISTS (SELECT FROM pg_catalog.pg_replication_origin WHERE pg_catalog.starts_with(roname, 'pgmm_'))
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_replication_slots
    WHERE pg_catalog.starts_with(slot_name, 'pgmm_')) AS untouched`;

/** Reads the server's identity. This writes nothing, and works before the proxy's schema is installed. */
export async function readPostgresIdentity(client: ControlClient): Promise<FoundPostgres> {
  const server = (await client.ask<Row>(SERVER)).rows[0];
  const committed = logIndex(server.committed === null ? 0 : Number(parseLsn(server.committed)));
  const common = {
    systemIdentifier: server.system_identifier,
    committed,
    inRecovery: server.in_recovery,
    mark: await readMark(client, committed > 0),
  };
  if (server.in_recovery) return { ...common, timeline: 0, flushed: parseLsn('0/0') };
  const wal = (await client.ask<{ timeline: string; flushed: string }>(WAL)).rows[0];
  return { ...common, timeline: parseInt(wal.timeline, 16), flushed: parseLsn(wal.flushed) };
}

/** Whether the server has no replication origin or slot of a proxy. Origins remain even if databases are dropped. */
export async function isUntouched(client: Pick<ControlClient, 'ask'>): Promise<boolean> {
  const { rows } = await client.ask<{ untouched: boolean }>(UNTOUCHED);
  return rows[0].untouched;
}

/** Throws if a server of an untested major version would become a node. One that is already a node gets a finding. */
export async function refuseUntestedServer(
  client: ControlClient,
  { allowUntestedVersion }: { readonly allowUntestedVersion?: boolean | undefined },
  override = 'set postgres.allow_untested_version',
): Promise<void> {
  const [{ server_version: version }] = (await client.ask<{ server_version: string }>('SHOW server_version')).rows;
  if (isUntested(version) && allowUntestedVersion !== true && (await isUntouched(client)))
    throw new Error(untestedRefusal(version, override));
}

async function readMark(client: ControlClient, hasCommits: boolean): Promise<Mark | undefined> {
  await client.ask(REFUSE_FOREIGN_SCHEMA);
  const { rows } = await client.ask<{ found: boolean }>(`SELECT ${hasOwnTable('membership')} AS found`);
  if (!rows[0].found) return undefined;
  const row = (await client.ask<Mark>(MARK, [hasCommits])).rows.at(0);
  if (row === undefined) return undefined;
  const names = row.log.split(AFTER);
  return { ...row, log: names[0], ancestor: names.at(1) };
}

/** Permanently marks the server as this node's. The table from catalog/sql/base/schema.sql must already exist. */
export async function markPostgres(client: ControlClient, { cluster, node, log, ancestor }: Mark): Promise<void> {
  await client.ask(
    `INSERT INTO multimaster.membership AS m (cluster, node, log) VALUES ($1, $2, $3)
     ON CONFLICT (only_row) DO UPDATE SET (cluster, node, log) = (excluded.cluster, excluded.node, excluded.log)
     WHERE (m.cluster, m.node, m.log) IS DISTINCT FROM (excluded.cluster, excluded.node, excluded.log)`,
    [cluster, node, ancestor === undefined ? log : log + AFTER + ancestor],
  );
}
