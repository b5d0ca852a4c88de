import { Message } from '../../pgoutput/messages.ts';
import { NOT_SENT, TupleOffsets } from '../../pgoutput/tuple-offsets.ts';
import { readRowChange } from '../../pgoutput/tuples.ts';
import type { TableStatements } from '../rows/statements.ts';
import { ArrayText } from './array-text.ts';
import { changeByKey } from './many-rows.ts';
import { MIN_BATCH_ROWS, type BulkSink, type ChangeBatch } from './sink.ts';

/** A statement is sent when its parameters reach this many bytes. */
const STATEMENT_SIZE = 512 * 1024;

/** The offset of the old key in a DELETE record, and of the new row in an UPDATE record without an old row. */
const ROW = 6;

/**
 * A batch of either deletes or updates on a table with a key. The updates must not change the key. Rows are updated in
 * the same order as on the origin, because one update may free a unique value that a later update gives to another row.
 */
export class KeyedChanges implements ChangeBatch {
  readonly type: number;
  readonly table: TableStatements;
  readonly #sink: BulkSink;
  readonly #key: readonly number[];
  /** The columns that an UPDATE may set. Empty for a batch of deletes. */
  readonly #settable: readonly number[];
  readonly #places = new TupleOffsets();
  #first: Buffer[] = [];
  /**
   * The columns of `#settable` for which the origin sent values, in the rows of the pending statement. Undefined if no
   * row is pending.
   */
  #sent: readonly number[] | undefined;
  #arrays: ArrayText[] = [];
  #size = 0;
  #rows = 0;
  /**
   * Hashes of the keys in the pending UPDATE, because one statement can update a row only once. A hash collision is
   * harmless: it only ends the statement early.
   */
  readonly #keys = new Set<number>();
  #statement: { readonly written: string; readonly sql: string } | undefined;

  constructor(table: TableStatements, type: number, sink: BulkSink) {
    this.type = type;
    this.table = table;
    this.#sink = sink;
    this.#key = table.keyColumns;
    this.#settable = type === Message.update ? table.writtenColumns.filter((i) => !this.#key.includes(i)) : [];
  }

  /**
   * Whether the table's changes can be batched. An identity column outside the key prevents that, because only a
   * comparison with the stored row shows whether an UPDATE changed the column.
   */
  static supports(table: TableStatements): boolean {
    return table.keyColumns.length > 0 && !table.hasHiddenIdentity;
  }

  get size(): number {
    return this.#size;
  }

  /** Returns false if the change needs a statement of its own. The caller must then flush this batch first. */
  add(record: Buffer): boolean {
    // Only an UPDATE that begins with its new row (tag N) or a DELETE that begins with its key (tag K) can be batched.
    // That excludes an UPDATE of the key (K), and any change that has the complete old row (O).
    if (record[5] !== (this.type === Message.update ? 0x4e : 0x4b)) return false;
    if (this.#settable.length === 0 && this.type === Message.update) return false;
    if (this.#rows > 0 && this.#append(record)) return true;
    this.#first.push(record);
    this.#size += record.length;
    if (this.#first.length < MIN_BATCH_ROWS) return true;
    const buffered = this.#first;
    this.#first = [];
    this.#size = 0;
    // Batching does not pay if the same few rows are changed repeatedly.
    if (new Set(buffered.map((one) => this.#readKey(one))).size < MIN_BATCH_ROWS) this.#oneByOne(buffered);
    else for (const one of buffered) this.#append(one);
    return true;
  }

  /** Parses the record's row, and returns the FNV-1a hash of its key, truncated to fit V8's small integers. */
  #readKey(record: Buffer): number {
    this.#places.read(record, ROW);
    const { starts, ends } = this.#places;
    let hash = 0x811c9dc5 | 0;
    for (const i of this.#key) {
      for (let at = starts[i]; at < ends[i]; at++) hash = Math.imul(hash ^ record[at], 0x01000193);
      hash = Math.imul(hash, 0x01000193);
    }
    return hash >> 1;
  }

  /**
   * Adds a row to the pending statement. A statement cannot update a row twice, so for a repeated key this sends the
   * statement without adding the row, and returns false.
   */
  #append(record: Buffer): boolean {
    const key = this.#readKey(record);
    if (this.#keys.has(key)) {
      this.#send();
      return false;
    }
    if (!this.#hasSameColumns()) this.#send();
    if (this.type === Message.update) this.#keys.add(key);
    this.#rows += 1;
    this.#sent ??= this.#settable.filter((i) => this.#places.starts[i] !== NOT_SENT);
    let at = 0;
    for (const i of this.#written(this.#sent)) this.#value(at++, record, i);
    for (const i of this.#key) this.#value(at++, record, i);
    if (this.#size >= STATEMENT_SIZE) this.#send();
    return true;
  }

  /**
   * Returns the columns for the SET clause. If the origin sent no other values, the key is set to its current value, so
   * that the UPDATE still verifies that the row exists.
   */
  #written(sent: readonly number[]): readonly number[] {
    return this.type === Message.update && sent.length === 0 ? this.#key : sent;
  }

  #value(at: number, record: Buffer, column: number): void {
    const array = (this.#arrays[at] ??= new ArrayText());
    const before = array.length;
    const start = this.#places.starts[column];
    if (start < 0) array.null();
    else array.range(record, start, this.#places.ends[column]);
    this.#size += array.length - before;
  }

  /**
   * Whether the current row has values for the same columns as the pending rows. Rows can differ in this, because
   * logical decoding omits unchanged TOASTed values.
   */
  #hasSameColumns(): boolean {
    if (this.#sent === undefined) return true;
    let at = 0;
    for (const i of this.#settable) {
      if (this.#places.starts[i] === NOT_SENT) continue;
      if (this.#sent[at++] !== i) return false;
    }
    return at === this.#sent.length;
  }

  #send(): void {
    const rows = this.#rows;
    if (this.#sent === undefined || rows === 0) return;
    const written = this.#written(this.#sent);
    const parameters = this.#arrays.slice(0, written.length + this.#key.length).map((array) => array.take());
    const sql = this.#sql(written);
    this.#sink.many(this.table, { key: sql, sql, parameters }, rows, false);
    this.#keys.clear();
    this.#rows = 0;
    this.#sent = undefined;
    this.#size = 0;
  }

  #sql(written: readonly number[]): string {
    const columns = written.join();
    if (this.#statement?.written !== columns)
      this.#statement = { written: columns, sql: changeByKey(this.table, written, this.#key) };
    return this.#statement.sql;
  }

  #oneByOne(records: readonly Buffer[]): void {
    for (const record of records) this.#sink.one(this.table, readRowChange(record));
  }

  flush(): void {
    this.#send();
    this.#oneByOne(this.#first);
    this.#first = [];
    this.#size = 0;
  }
}
