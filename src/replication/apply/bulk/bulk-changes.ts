import { Message } from '../../pgoutput/messages.ts';
import type { TableStatements } from '../statements.ts';
import { Inserts, type Run } from './inserts.ts';
import { KeyedChanges } from './keyed-changes.ts';
import { KeylessChanges } from './keyless-changes.ts';
import type { BulkSink } from './sink.ts';

/**
 * The maximum bytes of buffered changes. The limit is high because each statement on a keyless table scans all rows.
 */
const MAX_SIZE = 16 * 1024 * 1024;

/**
 * PostgreSQL's limit of columns in a query, minus the helper columns of `changeByImage`. That statement also needs two
 * columns for each column of the table, for the old and the new value.
 */
const MOST_COLUMNS = 1660;

/**
 * Whether KeylessChanges may take this change. It merges successive changes of one row, which would break the checksums
 * of generated columns: those cover every row version that the origin wrote.
 */
const mayMerge = ({ info }: TableStatements, type: number): boolean =>
  info.hasChecksums !== true || type === Message.delete;

/** Which updates and deletes may be combined into one statement. The others are applied one by one, in order. */
export type Together = 'all' | 'keyless' | 'none';

/**
 * Batches the row changes of a large transaction by table. Changes of different tables may be reordered, because only a
 * user's trigger could observe their order. The caller must call `flush` before anything other than a row change.
 */
export class BulkChanges {
  readonly #sink: BulkSink;
  readonly #together: Together;
  /** The open batches. The key is the table's name, because one table can have two TableStatements objects. */
  readonly #gathered = new Map<string, Inserts | KeyedChanges | KeylessChanges>();
  /** The approximate size of all open batches, in bytes. */
  #size = 0;

  constructor(sink: BulkSink, together: Together) {
    this.#sink = sink;
    this.#together = together;
  }

  /**
   * Adds a change to its table's batch. Returns false if the change needs a statement of its own. The changes that must
   * precede it have then been flushed.
   */
  add(table: TableStatements, record: Buffer): boolean {
    if (table.info.hasTriggers) {
      this.flush();
      return false;
    }
    const gathering = this.#gathering(table, record);
    const before = gathering?.size ?? 0;
    if (gathering === undefined || gathering.add(record) === false) {
      this.#end(table);
      return false;
    }
    this.#size += gathering.size - before;
    if (this.#size >= MAX_SIZE) this.flush();
    return true;
  }

  /** Adds consecutive INSERT records to the table's open batch of inserts, if there is one; see `Inserts.addRun`. */
  addRun(table: TableStatements, bytes: Buffer, at: number): Run {
    const gathering = this.#gathered.get(table.name);
    if (!(gathering instanceof Inserts) || gathering.table !== table) return { rows: 0, end: at };
    const before = gathering.size;
    const run = gathering.addRun(bytes, at);
    this.#size += gathering.size - before;
    return run;
  }

  #gathering(table: TableStatements, record: Buffer): Inserts | KeyedChanges | KeylessChanges | undefined {
    const type = record[0];
    const found = this.#gathered.get(table.name);
    const open = found?.table === table ? found : undefined;
    const isKeyless = table.relation.identity === 'f';
    if (open instanceof KeylessChanges && mayMerge(table, type)) return open;
    if (type === Message.insert && open instanceof Inserts) return open;
    if (open instanceof KeyedChanges && open.type === type) return open;
    this.#end(table);
    const gathering = this.#begin(table, type, isKeyless);
    if (gathering !== undefined) this.#gathered.set(table.name, gathering);
    return gathering;
  }

  #begin(
    table: TableStatements,
    type: number,
    isKeyless: boolean,
  ): Inserts | KeyedChanges | KeylessChanges | undefined {
    if (type === Message.insert) return table.writtenColumns.length > 0 ? new Inserts(table, this.#sink) : undefined;
    if (this.#together === 'none' || table.writtenColumns.length === 0) return undefined;
    if (isKeyless)
      return 2 * table.writtenColumns.length < MOST_COLUMNS && mayMerge(table, type)
        ? new KeylessChanges(table, this.#sink)
        : undefined;
    return this.#together === 'all' && KeyedChanges.suits(table)
      ? new KeyedChanges(table, type, this.#sink)
      : undefined;
  }

  #end(table: TableStatements): void {
    const gathering = this.#gathered.get(table.name);
    if (gathering === undefined) return;
    this.#size -= gathering.size;
    this.#gathered.delete(table.name);
    gathering.flush();
  }

  flush(): void {
    const all = [...this.#gathered.values()];
    this.#gathered.clear();
    this.#size = 0;
    for (const gathering of all) gathering.flush();
  }
}
