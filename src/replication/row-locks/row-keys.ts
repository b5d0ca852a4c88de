import type { ServerConnection } from '../../postgres/connection.ts';
import type { ByteRow } from './byte-rows.ts';
import type { KeyReader } from './key-readers.ts';
import type { LockMode, RowLocks } from './lock-record.ts';
import { NO_LOCK, type LockStrength, type Ctid, type RowLock } from './locked-file.ts';
import type { TransactionLocks } from './transaction-locks.ts';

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

/**
 * Translates the ctids of one table's locked rows into their keys. The locks keep other transactions from changing
 * those keys. Rows that the locking transaction has inserted are invisible to this connection and are omitted. They
 * need no lock, because no other node has them yet.
 */
export class RowKeys {
  readonly #connection: ServerConnection;
  readonly #reader: KeyReader;
  readonly #transaction: TransactionLocks;

  constructor(connection: ServerConnection, reader: KeyReader, transaction: TransactionLocks) {
    this.#connection = connection;
    this.#reader = reader;
    this.#transaction = transaction;
  }

  async *of(batches: AsyncIterable<readonly RowLock[]>): AsyncIterable<RowLocks> {
    const { table } = this.#reader;
    const groups = MODES.map((mode) => ({ mode, rows: [] as ByteRow[], size: 0 }));
    for await (const batch of batches) {
      for (const [strength, ctids] of await this.#byStrength(batch)) {
        const group = groups[strength];
        for (const row of await this.#reader.read(ctids)) {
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
}

function multixactsOf({ multixacts }: RowLock): number[] {
  const ids: number[] = [];
  for (let one = multixacts; one !== undefined; one = one.older) ids.push(one.id);
  return ids;
}
