import type { Logger } from '../../runtime/log.ts';
import { parseLsn, ZERO_LSN, type Lsn } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { FLUSH_WAL } from '../../postgres/flush-wal.ts';
import { APPLICATION_NAME, takeOver } from '../commit/origins.ts';

/** A logical slot as pg_replication_slots shows it. */
export interface FoundSlot {
  /**
   * Whether PostgreSQL has invalidated the slot, because of max_slot_wal_keep_size, idle_replication_slot_timeout or a
   * lowered wal_level.
   */
  readonly isLost: boolean;
  /** The slot's confirmed_flush_lsn; zero while the slot is still being created. */
  readonly confirmed: Lsn;
}

export async function findSlot(control: ControlClient, name: string): Promise<FoundSlot | undefined> {
  const { rows } = await control.ask<{ confirmed: string | null; lost: boolean }>(
    `SELECT confirmed_flush_lsn::pg_catalog.text AS confirmed, wal_status IS NOT DISTINCT FROM 'lost' AS lost
     FROM pg_catalog.pg_replication_slots WHERE slot_name = $1`,
    [name],
  );
  const row = rows.at(0);
  return row && { isLost: row.lost, confirmed: parseLsn(row.confirmed ?? '0/0') };
}

/** Whether the slot can be read: it exists, is not invalidated, and its creation has finished. */
export const isUsable = (slot: FoundSlot | undefined): slot is FoundSlot & { readonly isLost: false } =>
  slot !== undefined && !slot.isLost && slot.confirmed !== ZERO_LSN;

export const DRAFT_SLOT = 'pgmm_draft';

const NEWEST_LIVE_SLOT = `SELECT slot_name AS source FROM pg_catalog.pg_replication_slots
WHERE pg_catalog.starts_with(slot_name, 'pgmm_live_') AND wal_status IN ('reserved', 'extended')
  AND confirmed_flush_lsn IS NOT NULL
ORDER BY restart_lsn DESC LIMIT 1`;

/**
 * Creates a slot for a database that has no transaction in progress, without waiting for those of other databases. A
 * copy of another database's slot needs no such wait, and belongs to the database of the connection. Returns false if
 * no slot can be copied.
 */
export async function copySlotForNewDatabase(control: ControlClient, name: string, log: Logger): Promise<boolean> {
  const source = (await control.ask<{ source: string }>(NEWEST_LIVE_SLOT)).rows.at(0)?.source;
  if (source === undefined) return false;
  // An advance is durable only after a checkpoint, and a copy at once. So a temporary slot skips the earlier WAL, which
  // includes the installation of the proxy's objects.
  try {
    await control.ask('SELECT pg_catalog.pg_copy_logical_replication_slot($1, $2, true)', [source, DRAFT_SLOT]);
  } catch (error) {
    // The source may have been dropped or invalidated meanwhile.
    log.info({ err: error, slot: source }, 'could not copy a replication slot for a new database');
    return false;
  }
  await control.ask(FLUSH_WAL);
  await control.ask('SELECT pg_catalog.pg_replication_slot_advance($1, pg_catalog.pg_current_wal_flush_lsn())', [
    DRAFT_SLOT,
  ]);
  await control.ask('SELECT pg_catalog.pg_copy_logical_replication_slot($1, $2, false)', [DRAFT_SLOT, name]);
  await control.ask('SELECT pg_catalog.pg_drop_replication_slot($1)', [DRAFT_SLOT]);
  return true;
}

/** WAL that was lost before it could be checked for writes that bypassed the proxy. */
export interface UnseenWal {
  /** The LSN at which the lost WAL begins; undefined if unknown. */
  readonly from: Lsn | undefined;
}

/**
 * Returns undefined if the live slot is usable, and an object if the slot must be created. The object's `unseen`
 * describes the WAL that was lost with the previous slot, if there was one.
 *
 * `hadSlots` is true if the database has been decoded before.
 */
export function checkLiveSlot(
  found: FoundSlot | undefined,
  hadSlots: boolean,
): { readonly unseen: UnseenWal | undefined } | undefined {
  if (isUsable(found)) return undefined;
  if (found?.isLost === true) return { unseen: { from: found.confirmed === ZERO_LSN ? undefined : found.confirmed } };
  return { unseen: hadSlots ? { from: undefined } : undefined };
}

/** The transactions that block the creation of a slot: the PIDs of backends, and the gids of prepared transactions. */
export interface SlotWaits {
  readonly pids: readonly number[];
  /** The subset of `pids` that do the proxy's own work, such as installing its schema in another database. */
  readonly own: readonly number[];
  /** The subset of `pids` that are connected to other databases than the slot's. */
  readonly elsewhere: readonly number[];
  readonly prepared: readonly string[];
}

/** The milliseconds between two queries for the blockers of a new slot. */
const POLL_INTERVAL = 500;

/**
 * Creates replication slots. Before PostgreSQL creates a slot, it waits for all write transactions on the server to
 * end, including prepared ones. The code that resolves this node's prepared transactions must therefore never wait for
 * a new slot, or the two would deadlock.
 */
export class SlotCreator {
  readonly #connect: () => Promise<ServerConnection>;
  readonly #watch: ControlClient;
  readonly #log: Logger;

  /** `connect` opens a dedicated connection to the database, without timeouts. */
  constructor(connect: () => Promise<ServerConnection>, watch: ControlClient, log: Logger) {
    this.#connect = connect;
    this.#watch = watch;
    this.#log = log;
  }

  /**
   * Creates a slot, replacing any slot of that name, and resolves when it is readable. Meanwhile `waits` is called
   * periodically with the blocking transactions.
   */
  async replace(name: string, twoPhase: boolean, waits: (found: SlotWaits) => void): Promise<void> {
    const connection = await this.#connect();
    try {
      await takeOver(this.#watch, () =>
        connection.query(
          `SELECT pg_catalog.pg_drop_replication_slot(slot_name) FROM pg_catalog.pg_replication_slots
           WHERE slot_name = ${literal(name)}`,
        ),
      );
      const creation = connection.query(
        `SELECT pg_catalog.pg_create_logical_replication_slot(${literal(name)}, 'pgoutput', false, ${twoPhase})`,
      );
      const timer = setInterval(() => void this.#reportBlockers(connection, waits), POLL_INTERVAL);
      try {
        await creation;
      } finally {
        clearInterval(timer);
      }
    } finally {
      connection.end();
    }
  }

  async #reportBlockers({ pid }: ServerConnection, waits: (found: SlotWaits) => void): Promise<void> {
    try {
      const { rows } = await this.#watch.ask<{ pid: number; prepared: string[]; own: boolean; here: boolean }>(
        `SELECT DISTINCT pid, CASE WHEN pid = 0 THEN ARRAY(
           SELECT x.gid FROM pg_catalog.pg_prepared_xacts x
           JOIN pg_catalog.pg_locks l ON l.transactionid = x.transaction WHERE l.pid = $1)
             ELSE '{}' END AS prepared,
           pid IN (SELECT a.pid FROM pg_catalog.pg_stat_activity a
             WHERE a.usename = SESSION_USER AND a.application_name LIKE '${APPLICATION_NAME} %') AS own,
           pid IN (SELECT a.pid FROM pg_catalog.pg_stat_activity a
             WHERE a.datname = pg_catalog.current_database()) AS here
         FROM pg_catalog.unnest(pg_catalog.pg_blocking_pids($1)) pid`,
        [pid],
      );
      if (rows.length === 0) return;
      waits({
        pids: rows.map((row) => row.pid).filter((one) => one !== 0),
        own: rows.filter((row) => row.own).map((row) => row.pid),
        elsewhere: rows.filter((row) => row.pid !== 0 && !row.here).map((row) => row.pid),
        prepared: rows.flatMap((row) => row.prepared),
      });
    } catch (error) {
      this.#log.warn({ err: error }, 'could not query what a new slot waits for');
    }
  }
}
