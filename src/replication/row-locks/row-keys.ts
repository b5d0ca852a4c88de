import { LOCKED_ROWS_CURSOR } from '../../catalog/sql/constants.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { PgError } from '../../runtime/errors.ts';
import { literal } from '../../runtime/sql-text.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { tableName } from '../apply/statements.ts';
import { byteRows, type ByteRow } from './byte-rows.ts';
import type { LockMode, RowLocks } from './lock-record.ts';
import { formatCtid, NO_LOCK, type LockStrength, type Ctid, type RowLock } from './locked-file.ts';
import type { TransactionLocks } from './transaction-locks.ts';

export type LockedTable = Omit<RowLocks, 'mode' | 'rows'>;

/**
 * The target size in bytes of a lock record for a table without a key. It is large because a peer must scan the table
 * once for each record.
 */
const KEYLESS_SIZE = 4 * 1024 * 1024;
const MULTIXACTS_AT_ONCE = 1000;

const MODES: readonly LockMode[] = ['KEY SHARE', 'SHARE', 'NO KEY UPDATE', 'UPDATE'];
/** The lock strength of each mode that pg_get_multixact_members() returns. */
const MEMBER_MODES: ReadonlyMap<string, LockStrength> = new Map([
  ['keysh', 0],
  ['sh', 1],
  ['fornokeyupd', 2],
  ['nokeyupd', 2],
  ['forupd', 3],
  ['upd', 3],
]);

/** PostgreSQL can report a lock timeout as a cancel request, if the lock is granted in the same moment. */
const LOCK_TIMEOUTS: ReadonlySet<string> = new Set(['55P03', '57014']);

/**
 * Translates the ctids of one table's locked rows into their keys. The locks keep other transactions from changing
 * those keys. Rows that the locking transaction has inserted are invisible to this connection and are omitted. They
 * need no lock, because no other node has them yet.
 */
export class RowKeys {
  readonly #connection: ServerConnection;
  readonly #table: LockedTable;
  readonly #transaction: TransactionLocks;
  /**
   * True once a lock on the table or one of its indexes has timed out. Later reads avoid those locks by using an alias:
   * a temporary catalog entry for the same data file.
   */
  #needsAlias = false;

  constructor(connection: ServerConnection, table: LockedTable, transaction: TransactionLocks) {
    this.#connection = connection;
    this.#table = table;
    this.#transaction = transaction;
  }

  async *of(batches: AsyncIterable<readonly RowLock[]>): AsyncIterable<RowLocks> {
    const table = this.#table;
    const groups = MODES.map((mode) => ({ mode, rows: [] as ByteRow[], size: 0 }));
    for await (const batch of batches) {
      for (const [strength, ctids] of await this.#byStrength(batch)) {
        const group = groups[strength];
        for (const row of await this.#keys(ctids)) {
          group.rows.push(row);
          for (const value of row) group.size += 8 + (value?.length ?? 0);
        }
        if (group.rows.length === 0 || (!table.byKey && group.size < KEYLESS_SIZE)) continue;
        group.size = 0;
        yield { ...table, mode: group.mode, rows: group.rows.splice(0) };
      }
    }
    for (const { mode, rows } of groups) if (rows.length > 0) yield { ...table, mode, rows };
  }

  async #byStrength(rows: readonly RowLock[]): Promise<Map<number, Ctid[]>> {
    const shared = await this.#memberStrengths([...new Set(rows.flatMap(multixactsOf))]);
    const ctids = new Map<number, Ctid[]>();
    for (const row of rows) {
      const strength = multixactsOf(row).reduce((most, id) => Math.max(most, shared.get(id) ?? NO_LOCK), row.strength);
      if (strength === NO_LOCK) continue;
      const list = ctids.get(strength) ?? [];
      list.push(row.ctid);
      ctids.set(strength, list);
    }
    return ctids;
  }

  /** Returns the transaction's strongest lock in each multixact. */
  async #memberStrengths(multixacts: readonly number[]): Promise<Map<number, number>> {
    const strengths = new Map<number, number>();
    for (let at = 0; at < multixacts.length; at += MULTIXACTS_AT_ONCE) {
      const members = await this.#connection.query(`SELECT id, m.xid, m.mode
        FROM pg_catalog.unnest('{${multixacts.slice(at, at + MULTIXACTS_AT_ONCE).join(',')}}'::pg_catalog.xid[]) id,
          pg_catalog.pg_get_multixact_members(id) m`);
      for (const [id, xid, mode] of members) {
        if (!this.#transaction.includes(Number(xid))) continue;
        const strength = MEMBER_MODES.get(mode ?? '') ?? NO_LOCK;
        strengths.set(Number(id), Math.max(strength, strengths.get(Number(id)) ?? NO_LOCK));
      }
    }
    return strengths;
  }

  /**
   * Reads the keys of the rows at these ctids. Waiting for the table's lock could deadlock: this read may queue behind
   * an ALTER TABLE, which waits for the locking transaction, whose commit waits for this read.
   *
   * So if the lock is not free, the rows are read through an alias: a temporary catalog entry that has the same data
   * file but a lock of its own (catalog/sql/locks/locked-rows.sql).
   */
  async #keys(ctids: readonly Ctid[]): Promise<ByteRow[]> {
    const { schema, table, columns } = this.#table;
    const rows = `${literal(tableName({ schema, name: table }))}, ARRAY[${columns.map(literal).join(', ')}]::name[],
      '{"${ctids.map(formatCtid).join('","')}"}'`;
    if (!this.#needsAlias) {
      try {
        return await this.#fetch(`open_locked_rows(${rows})`, '1ms');
      } catch (error) {
        if (!(error instanceof PgError) || !LOCK_TIMEOUTS.has(error.sqlstate)) throw error;
        this.#needsAlias = true;
      }
    }
    return await this.#fetch(`open_locked_rows_by_alias(${rows}, '${this.#transaction.xid}')`, '1s');
  }

  async #fetch(call: string, lockTimeout: string): Promise<ByteRow[]> {
    const sql = `SET LOCAL lock_timeout = '${lockTimeout}'; SELECT multimaster.${call};
      FETCH ALL FROM ${LOCKED_ROWS_CURSOR}`;
    // The first row is the function's result.
    return (await byteRows(this.#connection, new FrontendWriter(sql.length + 64).query(sql).take())).slice(1);
  }
}

function multixactsOf({ multixacts }: RowLock): number[] {
  const ids: number[] = [];
  for (let one = multixacts; one !== undefined; one = one.older) ids.push(one.id);
  return ids;
}
