import type { ControlClient } from '../../postgres/control-client.ts';
import { parseLsn, type Gid } from '../../runtime/ids.ts';
import type { SenderPosition } from './decoder-watch.ts';
import { EXPRESS_SLOT_PREFIX } from './express-reader.ts';

export interface BacklogSample extends SenderPosition {
  /** The prepared transactions of the slot's database. */
  readonly prepared: readonly { readonly xid: number; readonly gid: Gid }[];
  /** Whether the server has pg_log_standby_snapshot(), which is new in PostgreSQL 16. */
  readonly canLogSnapshot: boolean;
}

/** The queries of backlog.ts. */
export interface BacklogQueries {
  /** Resolves to undefined if no walsender is using the slot. */
  sample(slot: string): Promise<BacklogSample | undefined>;
  /** Returns a backend's transaction ID, and the bytes of its changes that the express reader has spilled to disk. */
  transactionOf(pid: number): Promise<{ readonly xid: number; readonly spilled: number } | undefined>;
  /** Writes the list of running transactions to the WAL. A slot's restart_lsn can advance only to such a record. */
  logSnapshot(): Promise<unknown>;
}

const SAMPLE = `
SELECT w.sent_lsn::text AS sent, pg_catalog.pg_current_wal_flush_lsn()::text AS flushed,
  ARRAY(SELECT pg_catalog.json_build_object('xid', p.transaction::text::int8, 'gid', p.gid)
    FROM pg_catalog.pg_prepared_xact() p WHERE p.dbid = s.datoid) AS prepared,
  pg_catalog.current_setting('server_version_num')::int >= 160000 AS "canLogSnapshot"
FROM pg_catalog.pg_get_replication_slots() s JOIN pg_catalog.pg_stat_get_wal_senders() w ON w.pid = s.active_pid
WHERE s.slot_name = $1 AND w.sent_lsn IS NOT NULL`;

const TRANSACTION = `
SELECT a.backend_xid::text::float8 AS xid, (
    SELECT coalesce(sum(f.size), 0)::float8
    FROM pg_catalog.pg_get_replication_slots() s, pg_catalog.pg_ls_replslotdir(s.slot_name) f
    WHERE s.datoid = a.datid AND pg_catalog.starts_with(s.slot_name, '${EXPRESS_SLOT_PREFIX}')
      AND pg_catalog.starts_with(f.name, 'xid-' || a.backend_xid::text || '-')) AS spilled
FROM pg_catalog.pg_stat_get_activity($1) a WHERE a.backend_xid IS NOT NULL`;

type SampleRow = Omit<BacklogSample, keyof SenderPosition> & Record<keyof SenderPosition, string>;

export function backlogQueries(server: Pick<ControlClient, 'ask'>): BacklogQueries {
  return {
    sample: async (slot) => {
      const row = (await server.ask<SampleRow>({ name: 'pgmm_backlog', text: SAMPLE }, [slot])).rows.at(0);
      return row && { ...row, sent: parseLsn(row.sent), flushed: parseLsn(row.flushed) };
    },
    transactionOf: async (pid) => (await server.ask<{ xid: number; spilled: number }>(TRANSACTION, [pid])).rows.at(0),
    logSnapshot: () => server.ask('SELECT pg_catalog.pg_log_standby_snapshot()'),
  };
}
