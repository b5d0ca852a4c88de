import { Message } from '../../pgoutput/messages.ts';
import type { TableStatements } from '../statements.ts';
import { Inserts, type Run } from './inserts.ts';
import { KeyedChanges } from './keyed-changes.ts';
import { KeylessChanges } from './keyless-changes.ts';
import type { BulkSink } from './sink.ts';

/**
 * Bytes of changes that may wait. Of a table without a key each statement reads all rows: few large ones are better.
 */
const MAX_SIZE = 16 * 1024 * 1024;

/**
 * Of one query in PostgreSQL, less those that changes of a table without a key need beside each column's old and new
 * values.
 */
const MOST_COLUMNS = 1660;

/** Changes without a key are merged, where they meet in one row. Checksums are of every row that the origin wrote. */
const mayMerge = ({ info }: TableStatements, type: number): boolean =>
  info.hasChecksums !== true || type === Message.delete;

/** Which changes may be taken together; others are carried out one by one, in their order. */
export type Together = 'all' | 'keyless' | 'none';

/**
 * The changes of a large transaction, gathered by table: rows of different tables may overtake each other, as nothing
 * but a trigger of the user can see that. `flush` comes before everything that is no row change.
 */
export class BulkChanges {
  readonly #sink: BulkSink;
  readonly #together: Together;
  /** By the name of the table, which there can be two descriptions of. */
  readonly #gathered = new Map<string, Inserts | KeyedChanges | KeylessChanges>();
  /** Bytes that they hold, about. */
  #size = 0;

  constructor(sink: BulkSink, together: Together) {
    this.#sink = sink;
    this.#together = together;
  }

  /**
   * False for a change that only a statement of its own can carry out; what has to come before it is handed over then.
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

  /** See `Inserts.addRun`. */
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
