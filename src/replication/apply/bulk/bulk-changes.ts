import { Message } from '../../pgoutput/messages.ts';
import type { TableStatements } from '../rows/statements.ts';
import { Inserts, type Run } from './inserts.ts';
import { KeyedChanges } from './keyed-changes.ts';
import { KeylessChanges } from './keyless-changes.ts';
import type { BulkSink } from './sink.ts';

/**
 * The maximum bytes of buffered changes. The limit is high to keep the number of batches low: on a table without a key,
 * each batch scans the whole table.
 */
const MAX_SIZE = 16 * 1024 * 1024;

/**
 * The number of values that a batched statement on a keyless table can select for each row. This is PostgreSQL's limit,
 * minus the helper columns of `changeByImage`. Each table column needs two values, the old and the new.
 */
const MAX_COLUMNS = 1660;

/**
 * Whether KeylessChanges may batch this change. If a row changes several times, that class writes only its last
 * version. This is not allowed if the table's generated columns are verified by checksums, because the origin's
 * checksums cover every version.
 */
const mayMerge = ({ info }: TableStatements, type: number): boolean =>
  info.hasChecksums !== true || type === Message.delete;

/**
 * Selects the updates and deletes that may be combined into one statement. The others are applied one by one, in order.
 */
export type Batching = 'all' | 'keyless' | 'none';

/**
 * Batches the row changes of a large transaction by table. Changes of different tables may be reordered, because only a
 * user's trigger could observe their order. The caller must call `flush` before anything other than a row change.
 */
export class BulkChanges {
  readonly #sink: BulkSink;
  readonly #batching: Batching;
  /** The open batches. The key is the table's name, because one table can have two TableStatements objects. */
  readonly #batches = new Map<string, Inserts | KeyedChanges | KeylessChanges>();
  /** The approximate size of all open batches, in bytes. */
  #size = 0;

  constructor(sink: BulkSink, batching: Batching) {
    this.#sink = sink;
    this.#batching = batching;
  }

  /**
   * Adds a change to its table's batch. Returns false if the change cannot be batched. The caller can then send it at
   * once, because the buffered changes that must precede it have been flushed.
   */
  add(table: TableStatements, record: Buffer): boolean {
    if (table.info.hasTriggers) {
      this.flush();
      return false;
    }
    const batch = this.#batchFor(table, record);
    const before = batch?.size ?? 0;
    if (batch === undefined || batch.add(record) === false) {
      this.#end(table);
      return false;
    }
    this.#size += batch.size - before;
    if (this.#size >= MAX_SIZE) this.flush();
    return true;
  }

  /** Adds consecutive INSERT records to the table's open batch of inserts, if there is one; see `Inserts.addRun`. */
  addRun(table: TableStatements, bytes: Buffer, at: number): Run {
    const batch = this.#batches.get(table.name);
    if (!(batch instanceof Inserts) || batch.table !== table) return { rows: 0, end: at };
    const before = batch.size;
    const run = batch.addRun(bytes, at);
    this.#size += batch.size - before;
    return run;
  }

  #batchFor(table: TableStatements, record: Buffer): Inserts | KeyedChanges | KeylessChanges | undefined {
    const type = record[0];
    const found = this.#batches.get(table.name);
    const open = found?.table === table ? found : undefined;
    const isKeyless = table.relation.identity === 'f';
    if (open instanceof KeylessChanges && mayMerge(table, type)) return open;
    if (type === Message.insert && open instanceof Inserts) return open;
    if (open instanceof KeyedChanges && open.type === type) return open;
    this.#end(table);
    const batch = this.#begin(table, type, isKeyless);
    if (batch !== undefined) this.#batches.set(table.name, batch);
    return batch;
  }

  #begin(
    table: TableStatements,
    type: number,
    isKeyless: boolean,
  ): Inserts | KeyedChanges | KeylessChanges | undefined {
    if (type === Message.insert) return table.writtenColumns.length > 0 ? new Inserts(table, this.#sink) : undefined;
    if (this.#batching === 'none' || table.writtenColumns.length === 0) return undefined;
    if (isKeyless)
      return 2 * table.writtenColumns.length < MAX_COLUMNS && mayMerge(table, type)
        ? new KeylessChanges(table, this.#sink)
        : undefined;
    return this.#batching === 'all' && KeyedChanges.supports(table)
      ? new KeyedChanges(table, type, this.#sink)
      : undefined;
  }

  #end(table: TableStatements): void {
    const batch = this.#batches.get(table.name);
    if (batch === undefined) return;
    this.#size -= batch.size;
    this.#batches.delete(table.name);
    batch.flush();
  }

  flush(): void {
    const all = [...this.#batches.values()];
    this.#batches.clear();
    this.#size = 0;
    for (const batch of all) batch.flush();
  }
}
