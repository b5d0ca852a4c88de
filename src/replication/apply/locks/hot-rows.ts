import { parseGid } from '../../../commit/gid.ts';
import type { Gid, NodeId } from '../../../runtime/ids.ts';
import { RecordReader } from '../record-reader.ts';
import { tableName } from '../rows/statements.ts';
import { Message, readRelation, readRelationId } from '../../pgoutput/messages.ts';
import { readRowChange } from '../../pgoutput/tuples.ts';

/**
 * How long a table is watched after a conflict on it, in milliseconds. During that time, row keys are compared to find
 * transactions that change the same row of the table.
 */
const HOT_FOR = 10_000;
/** Transactions with more bytes of changes than this are not scanned for keys. */
const MAX_SCANNED_BYTES = 64 * 1024;

/** A table in which a replay has had to wait for a lock. */
export interface ContendedTable {
  /** The qualified and quoted name, as `tableName` returns it. */
  readonly quoted: string;
  /** The name as PostgreSQL displays it, for use in messages. */
  readonly shown: string;
}

/** Another transaction that changes the same row. */
export interface RowConflict {
  readonly gid: Gid;
  readonly table: string;
}

interface HotTable {
  readonly shown: string;
  until: number;
}

interface Changes {
  readonly origin: NodeId | undefined;
  /** The changed rows of tables with a recent conflict. The map key consists of database, table and row key. */
  readonly rows: ReadonlyMap<string, HotTable>;
}

/**
 * Detects conflicts early by comparing keys. If two undecided transactions of different nodes update or delete the same
 * row, only one can commit. Finding that through a lock wait takes milliseconds on every node, whereas a loser that is
 * known early need not be sent or replayed at all. This serves sessions that do not use the write lease: in TPC-B on
 * three nodes, it saves a quarter of their replays and two thirds of the waits for locks.
 *
 * Only _hot_ tables are examined, those with a recent conflict. replay-watch.ts finds all other conflicts. Times are
 * monotonic milliseconds.
 */
export class HotRows {
  /** The tables with a recent conflict, by database and quoted name. */
  readonly #tables = new Map<string, HotTable>();
  readonly #transactions = new Map<Gid, Changes>();

  markHot(database: string, { quoted, shown }: ContendedTable, now: number): void {
    this.#tables.set(`${database}\0${quoted}`, { shown, until: now + HOT_FOR });
  }

  /**
   * Registers a transaction that holds its row locks on this node or is about to take them. Returns the transactions
   * that it conflicts with. Throws if its changes are damaged.
   */
  add(gid: Gid, database: string, data: Uint8Array, now: number): readonly RowConflict[] {
    for (const [name, { until }] of this.#tables) if (until <= now) this.#tables.delete(name);
    if (this.#tables.size === 0 || data.length > MAX_SCANNED_BYTES) return [];
    const rows = this.#rowsOf(database, Buffer.from(data.buffer, data.byteOffset, data.length));
    if (rows.size === 0) return [];
    const origin = parseGid(gid)?.node;
    const conflicts: RowConflict[] = [];
    for (const [other, otherChanges] of this.#transactions) {
      const table = otherChanges.origin === origin ? undefined : sharedTable(rows, otherChanges.rows);
      if (table === undefined) continue;
      table.until = now + HOT_FOR;
      conflicts.push({ gid: other, table: table.shown });
    }
    this.#transactions.set(gid, { origin, rows });
    return conflicts;
  }

  /** Unregisters a transaction that was decided or aborted. */
  remove(gid: Gid): void {
    this.#transactions.delete(gid);
  }

  #rowsOf(database: string, records: Buffer): Map<string, HotTable> {
    const rows = new Map<string, HotTable>();
    const relations = new Map<number, { name: string; table: HotTable; key: number[] }>();
    for (const record of new RecordReader().push(records)) {
      if (record[0] === Message.relation) {
        const relation = readRelation(record);
        const name = `${database}\0${tableName(relation)}`;
        const table = this.#tables.get(name);
        const key = relation.columns.flatMap((column, i) => (column.key ? [i] : []));
        // Skip keyless tables: two changes with equal values may refer to different rows.
        if (table === undefined || relation.identity === 'f' || key.length === 0) relations.delete(relation.id);
        else relations.set(relation.id, { name, table, key });
      } else if (record[0] === Message.update || record[0] === Message.delete) {
        const relation = relations.get(readRelationId(record, 0));
        if (relation === undefined) continue;
        const { old, row } = readRowChange(record);
        const values = relation.key.map((i) => (old ?? row)?.[i]?.toString('latin1'));
        if (!values.includes(undefined)) rows.set(`${relation.name}\0${values.join('\0')}`, relation.table);
      }
    }
    return rows;
  }
}

function sharedTable(some: Changes['rows'], others: Changes['rows']): HotTable | undefined {
  for (const [row, table] of some) if (others.has(row)) return table;
  return undefined;
}
